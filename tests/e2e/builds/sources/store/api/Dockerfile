FROM golang:1 AS build
WORKDIR /src
COPY main.go .
ARG LANGUAGE=unknown
RUN --mount=type=cache,target=/root/.cache/go-build \
    go build -ldflags "-s -X main.language=$LANGUAGE" -o /api main.go

FROM scratch
COPY --from=build /api /api
ENTRYPOINT ["/api"]
