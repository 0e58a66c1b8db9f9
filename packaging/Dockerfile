# `packaging/build image` fills the folder root with the programs and the libraries that they load.
FROM scratch
COPY root/ /
USER 65532:65532
WORKDIR /data
EXPOSE 21920 21930 21940 22030 22130 31930
ENTRYPOINT ["/usr/bin/kvserver"]
CMD ["--help"]
