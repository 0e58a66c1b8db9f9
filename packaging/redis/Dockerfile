# `packaging/build redis` fills the folder root with the program and its links, its libraries, BusyBox and CA certificates.
FROM scratch
COPY root/ /
# Started by root, redis-server gives its files to this user and becomes it. The variable also turns protected mode off.
ENV PATH=/usr/local/bin:/usr/bin:/bin MOON_IMAGE_USER=999
VOLUME /data
WORKDIR /data
EXPOSE 6379
HEALTHCHECK --interval=5s --start-period=10m CMD redis-cli ping | grep -qE '^(PONG|NOAUTH)'
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
