# The image of kvorum: one static program, the public root CAs, and the folders it writes to.
#
# `docker build -f deploy/docker/Dockerfile -t kvorum .` builds the program as well, in the first
# stage. `deploy/docker/image.sh` takes a program that was built outside, and of this file what begins
# with `FROM scratch`.
FROM rust:1.95.0-bookworm AS build
WORKDIR /source
COPY . .
# The commit that `kvorum --version` shows: `--build-arg SOURCE_COMMIT="$(git rev-parse HEAD)"`.
ARG SOURCE_COMMIT
RUN mkdir -p /image/bin /image/data /image/secrets /image/authority /image/tmp /image/etc/ssl/certs \
    && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ \
    && deploy/program.sh "$(uname -m)" /image/bin/kvorum

FROM scratch
COPY --from=build --chown=65534:65534 /image/ /
# A volume that is mounted at one of its folders for the first time belongs to this user, too. It is
# that of Prometheus, so that both can read what only their owner may read.
USER 65534:65534
ENV KVORUM_BIND=0.0.0.0 KVORUM_DATA_DIR=/data
EXPOSE 6379 8001 8001/udp 50051 51051
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["/bin/kvorum", "healthcheck"]
ENTRYPOINT ["/bin/kvorum"]
CMD ["server"]
