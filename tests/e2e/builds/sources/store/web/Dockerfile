FROM python:3
WORKDIR /app
COPY server.py .
RUN python -m py_compile server.py
USER 1000
EXPOSE 8000
CMD ["python", "server.py"]
