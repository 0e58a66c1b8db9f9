# `packaging/build operator` fills the folder root with the operator, kvctl and the libraries that they load.
FROM scratch
COPY root/ /
USER 65532:65532
ENTRYPOINT ["/usr/bin/moon-operator"]
CMD ["run"]
