# `cargo debian` copies this file into a folder with the program.
FROM scratch
COPY callboard /usr/bin/callboard
COPY links /bin
COPY --chown=65532:65532 empty /var/lib/callboard
COPY --chown=65532:65532 consul /consul
COPY --chown=65532:65532 empty /tmp
COPY etc /etc
COPY doc /usr/share/doc
USER 65532:65532
ENV CALLBOARD_IN_IMAGE=1
# /consul/data must be no volume: a mount there tells the node to use it.
VOLUME /var/lib/callboard
EXPOSE 8300 8301 8301/udp 8500 8600 8600/udp
HEALTHCHECK --interval=5s --start-period=60s CMD ["/usr/bin/callboard", "healthcheck"]
ENTRYPOINT ["/usr/bin/callboard"]
CMD ["agent", "-single"]
