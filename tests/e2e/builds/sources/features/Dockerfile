# syntax=docker/dockerfile:1
FROM busybox AS base
ARG COLOR=grey
RUN echo "$COLOR" >/color

FROM base AS broken
RUN echo "step $((6 * 7)) went wrong" >&2 && exit 3

FROM base AS tools
COPY . /context
RUN --mount=type=secret,id=token tr a-z A-Z </run/secrets/token >/token
RUN --mount=type=cache,target=/cache printf x >>/cache/runs && cp /cache/runs /runs
RUN <<END
echo first >/lines
echo second >>/lines
END
RUN <<END
#!/bin/awk -f
BEGIN { print "third" >> "/lines" }
END
COPY --chown=app <<END /owned
text
END

FROM busybox
COPY --from=tools /color /token /runs /lines /
USER app
HEALTHCHECK --interval=1s CMD test -s /color
CMD ["sleep", "1000"]
