# The Debian and Red Hat packages. `make release` sets the variables.
name: tidewire
arch: ${ARCH}
platform: linux
version: ${VERSION}
release: "1"
section: net
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  durable streaming broker
  Tidewire stores streams of records and passes them on to clients. It
  acknowledges a record after a majority of the replicas have written it to
  disk (fsync).

  This package has the node, its service, and the commands to use it.

contents:
  - src: ${STAGE}/linux_${ARCH}/tidewire
    dst: /usr/bin/tidewire
    file_info: {mode: 0755}
  - src: ${DEPLOY}/systemd/tidewire.service
    dst: /usr/lib/systemd/system/tidewire.service
    file_info: {mode: 0644}
  - src: ${DEPLOY}/systemd/tidewire-mirror.service
    dst: /usr/lib/systemd/system/tidewire-mirror.service
    file_info: {mode: 0644}
  - src: ${DEPLOY}/packages/tidewire.yaml
    dst: /etc/tidewire/tidewire.yaml
    type: config|noreplace
    file_info: {mode: 0640}
  - src: ${STAGE}/shared/every-setting.yaml
    dst: /usr/share/doc/tidewire/examples/every-setting.yaml
  - src: ${STAGE}/shared/copyright
    dst: /usr/share/doc/tidewire/copyright
  - src: ${STAGE}/shared/changelog.gz
    dst: /usr/share/doc/tidewire/changelog.gz
  - src: ${STAGE}/shared/changelog.Debian.gz
    dst: /usr/share/doc/tidewire/changelog.Debian.gz
    packager: deb
  - src: ${STAGE}/shared/docs
    dst: /usr/share/doc/tidewire/docs
  - src: ${STAGE}/shared/*.md
    dst: /usr/share/doc/tidewire/
  - src: ${STAGE}/shared/proto
    dst: /usr/share/tidewire/proto
  - src: ${STAGE}/shared/man/*.1.gz
    dst: /usr/share/man/man1/
  - src: ${STAGE}/shared/completions/tidewire.bash
    dst: /usr/share/bash-completion/completions/tidewire
  - src: ${STAGE}/shared/completions/tidewire.fish
    dst: /usr/share/fish/vendor_completions.d/tidewire.fish
  - src: ${STAGE}/shared/completions/_tidewire
    dst: /usr/share/zsh/vendor-completions/_tidewire
    packager: deb
  - src: ${STAGE}/shared/completions/_tidewire
    dst: /usr/share/zsh/site-functions/_tidewire
    packager: rpm

scripts:
  postinstall: ${DEPLOY}/packages/postinstall.sh
  preremove: ${DEPLOY}/packages/preremove.sh
  postremove: ${DEPLOY}/packages/postremove.sh

deb:
  compression: xz
rpm:
  compression: xz
  buildhost: localhost
  summary: durable streaming broker
  requires:
    post: [/usr/sbin/useradd]

overrides:
  deb:
    depends: [passwd]
    recommends: [ca-certificates]
  rpm:
    recommends: [ca-certificates]
