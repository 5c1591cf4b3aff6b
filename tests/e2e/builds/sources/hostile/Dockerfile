FROM python:3
ARG TARGETS
COPY attack.py /
RUN --mount=type=cache,id=shared,target=/shared python /attack.py $TARGETS
