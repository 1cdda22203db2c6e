# An image with the program and nothing else; docs/packaging.md has how to run it.
#
#	podman build --build-arg COMMIT="$(git rev-parse HEAD)" -t onelease .
FROM docker.io/library/golang:1.26 AS build
ARG VERSION= COMMIT=
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -buildvcs=false -trimpath \
	-ldflags "-s -w -buildid= -X main.version=$VERSION -X main.commit=$COMMIT" -o /out/onelease ./cmd/onelease \
	&& mkdir /out/state

FROM scratch
COPY --from=build /out/onelease /usr/bin/onelease
COPY LICENSE /usr/share/doc/onelease/copyright
# A new volume gets this owner.
COPY --from=build --chown=65532:65532 /out/state /var/lib/onelease
# A stored plugin catalog is in /var/lib/onelease/plugins.
ENV XDG_DATA_HOME=/var/lib
USER 65532:65532
WORKDIR /var/lib/onelease
VOLUME /var/lib/onelease
# Of a node with admin = "unix:/run/onelease/admin.sock".
HEALTHCHECK --interval=30s --timeout=10s --start-period=2m \
	CMD ["/usr/bin/onelease", "status", "--admin", "unix:/run/onelease/admin.sock"]
ENTRYPOINT ["/usr/bin/onelease"]
CMD ["--help"]
