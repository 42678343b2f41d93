# The container image of Tidewire. `make release` prepares the context and builds it for each architecture.
FROM scratch
ARG TARGETARCH
COPY files/ /
COPY ${TARGETARCH}/ /
COPY --chown=65532:65532 data/ /var/lib/tidewire/

USER 65532:65532
ENV TIDEWIRE_DATA=/var/lib/tidewire
VOLUME /var/lib/tidewire
EXPOSE 7420
# The node drains its clients, which takes up to 10 seconds.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/tidewire"]
CMD ["server"]
