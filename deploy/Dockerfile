# The image for all servers. It contains one binary, started as `afdg server catalog|region-node|extension`.
#
#   docker build --file deploy/Dockerfile --tag afdg:0.2.0 .
#
# The target `apps` is the image for region nodes that run the code of `afdg deploy`. It adds Python, Node and both SDKs:
#
#   docker build --file deploy/Dockerfile --target apps --tag afdg-apps:0.2.0 .
#
# All base images are build arguments, so that you can use your own copies, pinned by digest:
#   --build-arg BUILD_IMAGE=rust@sha256:... --build-arg RUNTIME_IMAGE=debian@sha256:...
# The runtime image needs only glibc, at least as new as the build image's. It needs neither curl nor a probe
# binary, because the kubelet checks health over gRPC.
ARG BUILD_IMAGE=rust:1.100-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim
ARG PYTHON_IMAGE=python:3.13-slim-bookworm
ARG NODE_IMAGE=node:26-bookworm-slim

FROM ${BUILD_IMAGE} AS build
WORKDIR /source
# Reproducible builds: dependency versions are locked, and the paths of source files are remapped.
# Symbols are stripped, because they make up five sixths of the binary. Panic messages still contain the file
# and line. Optimizing all crates together, and for speed instead of size, takes longer. The image is built rarely.
ENV CARGO_INCREMENTAL=0 \
    CARGO_PROFILE_RELEASE_STRIP=symbols \
    CARGO_PROFILE_RELEASE_DEBUG=false \
    CARGO_PROFILE_RELEASE_LTO=fat \
    CARGO_PROFILE_RELEASE_OPT_LEVEL=3 \
    CARGO_HOME=/cargo \
    RUSTFLAGS="--remap-path-prefix=/source=afdg --remap-path-prefix=/cargo=cargo"
COPY . .
RUN cargo build --release --locked -p afdg-cli

FROM ${NODE_IMAGE} AS node-sdk
WORKDIR /sdk
COPY sdk/typescript .
RUN npm ci --ignore-scripts && npm run build

# Kept releases need the interpreter for which their dependencies were built. When PYTHON_IMAGE gets a new version, keep the old
# one with the SDK for one release of AFDG, under its name `python3.N`.
FROM ${PYTHON_IMAGE} AS apps
COPY sdk/python /tmp/sdk
RUN pip install --no-cache-dir /tmp/sdk \
  && rm -r /tmp/sdk \
  && install --directory --owner=65532 --group=65532 --mode=0750 /var/lib/afdg
COPY --from=node-sdk /usr/local/bin/node /usr/local/bin/node
COPY --from=node-sdk /sdk/package.json /usr/local/lib/node_modules/afdg/
COPY --from=node-sdk /sdk/dist /usr/local/lib/node_modules/afdg/dist
COPY --from=build /source/target/release/afdg /usr/local/bin/afdg
ENV NODE_PATH=/usr/local/lib/node_modules
USER 65532:65532
WORKDIR /var/lib/afdg
# The chart adds `--config FILE`.
ENTRYPOINT ["/usr/local/bin/afdg", "server", "region-node"]

FROM ${RUNTIME_IMAGE}
COPY --from=build /source/target/release/afdg /usr/local/bin/afdg
# For S3 stores and collectors of traces that have a certificate of a public authority.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# The user below can write to this folder, so the image also runs without a mounted volume.
RUN install --directory --owner=65532 --group=65532 --mode=0750 /var/lib/afdg
# A numeric id, so that Kubernetes can verify that the user is not root.
USER 65532:65532
# The data folder. Mount a volume here to keep the data.
WORKDIR /var/lib/afdg
ENTRYPOINT ["/usr/local/bin/afdg"]
CMD ["--help"]
