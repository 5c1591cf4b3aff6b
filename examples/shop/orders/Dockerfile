FROM python:3.13-slim
WORKDIR /app

# The packages come first, so that a change of the code does not install them again.
COPY requirements.txt .
RUN pip install --no-cache-dir --root-user-action=ignore --requirement requirements.txt
COPY . .

USER nobody
EXPOSE 8000
HEALTHCHECK --interval=2s CMD ["python", "-S", "-c", "import socket; socket.create_connection(('127.0.0.1', 8000))"]
CMD ["python", "server.py"]
