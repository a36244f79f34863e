# An image with one of the programs. Select another one with `--build-arg PROGRAM=quorum`.
FROM rust:1.100-bookworm AS build
ARG PROGRAM=raft
WORKDIR /src
COPY . .
RUN cargo install --locked --path "$PROGRAM" --features cli --root /out

FROM debian:bookworm-slim
COPY --from=build /out/bin/ /usr/local/bin/
USER 1000:1000
