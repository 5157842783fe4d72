# `cargo debian` copies this file into a folder with the program.
FROM scratch
COPY callboard /usr/bin/callboard
COPY --chown=65532:65532 data /var/lib/callboard
COPY doc /usr/share/doc
USER 65532:65532
VOLUME /var/lib/callboard
EXPOSE 8300 8301 8301/udp 8500 8600 8600/udp
HEALTHCHECK CMD ["/usr/bin/callboard", "catalog", "datacenters"]
ENTRYPOINT ["/usr/bin/callboard"]
# A single server. Its name and address do not change when a new container takes over the volume.
CMD ["agent", "-server", "-bootstrap", "-node=callboard", "-bind=127.0.0.1", "-client=0.0.0.0", "-data-dir=/var/lib/callboard"]
