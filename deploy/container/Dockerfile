# docker build -f deploy/container/Dockerfile -t kvraft .
# Its Python 3.11 is the fastest build in docs/reference/benchmarks.md. Debian supports it until June 2028.
FROM debian:bookworm-slim AS base
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates python3 python3-venv \
    && rm -rf /var/lib/apt/lists/* \
    && python3 -m venv /usr/local

FROM base AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev libnghttp2-14 python3-dev
COPY tools/packaging/constraints.txt /
ENV PIP_CONSTRAINT=/constraints.txt PIP_BUILD_CONSTRAINT=/constraints.txt
RUN pip install --no-cache-dir auditwheel patchelf
COPY . /src
# The wheel of `make release`, which bundles libnghttp2, and its dependencies.
RUN python /src/tools/packaging/manylinux.py /wheels \
    && pip wheel --no-cache-dir --use-pep517 --wheel-dir /wheels "$(echo /wheels/kvraft-*.whl)[gateway,push,tracing]"

FROM base
RUN --mount=type=bind,from=build,source=/wheels,target=/wheels \
    pip install --no-cache-dir --no-index --find-links /wheels 'kvraft[gateway,push,tracing]' \
    && python -c 'import kvraft.transport.nghttp2; from kvraft import compiled; assert compiled.in_use()' \
    && install -d -o 65532 -g 65532 -m 700 /data
USER 65532:65532
VOLUME /data
ENV KVRAFT_DATA_DIR=/data
STOPSIGNAL SIGTERM
ENTRYPOINT ["kvraft"]
CMD ["serve", "--config", "/etc/kvraft/kvraft.toml"]
