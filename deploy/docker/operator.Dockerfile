# The image of the Kubernetes operator: one static binary.
#
#   docker build -f deploy/docker/operator.Dockerfile -t kvorum-operator:0.2.0 .
FROM rust:1.95.0-bookworm AS build
WORKDIR /source
COPY . .
# With --target, the flag does not apply to build scripts and macros.
RUN target="$(uname -m)-unknown-linux-gnu" \
    && RUSTFLAGS='-C target-feature=+crt-static' \
        cargo build --release --locked --package kvorum-operator --features kubernetes --target "$target" \
    && objcopy --strip-all "target/$target/release/kvorum-operator" /kvorum-operator

FROM scratch
COPY --from=build /kvorum-operator /bin/kvorum-operator
USER 65534:65534
ENTRYPOINT ["/bin/kvorum-operator"]
