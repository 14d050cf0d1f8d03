# gossipd without root, from its Debian package. The context is the folder with the package:
#
#   docker build -t gossipd -f deploy/container/Dockerfile target/packages
ARG BASE=debian:13-slim

FROM $BASE AS package
COPY gossipd_*.deb /gossipd.deb
# Unpacked, not installed: the package depends on systemd.
RUN dpkg-deb -x /gossipd.deb /package

FROM $BASE
COPY --from=package /package/usr/bin/gossipd /package/usr/bin/gossipctl /usr/bin/
# A new volume gets the owner of the folder that it covers.
RUN mkdir -p /var/lib/gossipd /run/gossipd && chown 7946:7946 /var/lib/gossipd /run/gossipd
USER 7946:7946
VOLUME /var/lib/gossipd
EXPOSE 7946/tcp 7946/udp
HEALTHCHECK CMD ["gossipctl", "members", "--quiet"]
CMD ["gossipd", "run"]
