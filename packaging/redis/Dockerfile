# `packaging/build redis` fills the folder root with the program and its links, its libraries, BusyBox and CA certificates.
FROM scratch
COPY root/ /
# Started by root, redis-server gives its files to this user and becomes it.
ENV PATH=/usr/local/bin:/usr/bin:/bin MOON_IMAGE_USER=999
VOLUME /data
WORKDIR /data
EXPOSE 6379
# Without the password, PING would get NOAUTH from a node that cannot serve, too. The variable is a port, or an address with one.
HEALTHCHECK --interval=5s --start-period=10m CMD at=${KVSERVER_NODE0HTTP:-127.0.0.1:21940}; case $at in *:*) ;; *) at=${KVSERVER_NODE0LISTEN:-${KVSERVER_NODE0IP:-127.0.0.1}}:$at ;; esac; wget -q -Y off -O - "http://$at/readyz"
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
