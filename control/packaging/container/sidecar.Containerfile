# `cargo debian` copies this file into a folder with the program.
FROM scratch
COPY callboard-sidecar /usr/bin/callboard-sidecar
COPY etc /etc
COPY doc /usr/share/doc
USER 65532:65532
ENTRYPOINT ["/usr/bin/callboard-sidecar"]
# For the network namespace of the application. CALLBOARD_HTTP_ADDR names the control node.
CMD ["--outbound=127.0.0.1:9100", "--admin=127.0.0.1:9102"]
