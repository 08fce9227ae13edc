# The shop: rswarm itself, as its test application.
FROM scratch
ARG VERSION=v1
COPY --chmod=755 rswarm /rswarm
ENV VERSION=$VERSION PORT=8080
EXPOSE 8080
HEALTHCHECK --interval=1s --timeout=10s --retries=3 --start-period=10s --start-interval=50ms CMD ["/rswarm", "testapp", "--check"]
ENTRYPOINT ["/rswarm", "testapp"]
