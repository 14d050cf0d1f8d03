#!/usr/bin/env bash
# For .ci/run: installs tools, from Debian 12 and conda-forge. They come first in PATH, so no check depends on what the machine has had.
# shellcheck disable=SC2154 # steps.sh sets the folders

# from_debian PACKAGE...
from_debian() {
  local package missing=()
  for package; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
  done
  [ "${#missing[@]}" -gt 0 ] || return 0
  [ "$EUID" = 0 ] || fail "only root can install these packages: ${missing[*]}"

  # Packages start no services: a Docker Engine of this host would change its firewall.
  local policy=/usr/sbin/policy-rc.d
  if ! [ -e $policy ]; then
    printf '#!/bin/sh\nexit 101\n' >$policy
    chmod +x $policy
    temporary+=("$policy")
  fi
  once update_apt
  DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
}

update_apt() {
  apt-get update -q
}

# unpacked FOLDER PACKAGE...: the files of packages whose installation would change this host.
unpacked() {
  local package
  once update_apt
  mkdir "$1"
  (cd "$1" && apt-get download -q "${@:2}")
  for package in "$1"/*.deb; do dpkg-deb -x "$package" "$1"; done
}

# from_conda PACKAGE...: sets `conda` to the folder with their programs.
from_conda() {
  local prefix
  prefix=$cache/conda/$(cksum <<<"$*" | cut -d ' ' -f 1)
  if ! [ -e "$prefix/complete" ]; then
    command -v micromamba >/dev/null || fail "install micromamba: $* come from conda-forge"
    rm -rf "$prefix"
    micromamba create -qy -p "$prefix" -c conda-forge "$@"
    touch "$prefix/complete"
  fi
  conda=$prefix/bin
}

# from_crates NAME@VERSION [OPTION...]
from_crates() {
  CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug --root "$cache/crates" --target-dir "$work/crates" "$@"
  PATH=$cache/crates/bin:$PATH
}

# Puts only these programs of the last `from_conda` first. Its folder also has libraries' programs, which would hide those of Debian.
expose() {
  local program
  mkdir -p "$work/tools"
  for program; do ln -sf "$conda/$program" "$work/tools/"; done
  PATH=$work/tools:$PATH
}

install_node() {
  from_conda nodejs=26
  expose node npm
}

install_linters() {
  step "tools: linters"
  from_debian shellcheck python3 procps
  from_conda mdbook=0.5 cargo-deny=0.19 actionlint ruff=0.16 mypy=2
  expose mdbook cargo-deny actionlint ruff mypy
  install_node
  npm install --prefix .ci/lint --no-package-lock --no-audit --no-fund --silent
}

# Hosts in namespaces, with firewalls, systemd and Docker Engines, and the programs that run in their containers.
install_lab() {
  step "tools: namespaces, firewalls and Docker"
  from_debian util-linux mount procps curl jq iproute2 ufw iptables nftables conntrack iputils-ping hostname tcpdump wireguard-tools wireguard-go \
    systemd dbus bind9-dnsutils dnsmasq-base python3 python3-venv faketime bsdutils gzip binutils dpkg-dev attr e2fsprogs xfsprogs \
    docker.io docker-compose docker-registry busybox-static redis-server postgresql-15 etcd-server etcd-client prometheus nginx-light haproxy gunicorn
  # Debian's client lacks options that the tests use. The test of the article runs both clients.
  from_conda docker-cli=28
  expose docker
}

# Programs that work beside the daemon on users' machines.
install_neighbours() {
  step "tools: name servers, shells, cloud-init, firewalld, Consul, Traefik and a CA"
  # Only `cloud-init schema` is used. Without this file, cloud-init would configure this host at its next boot.
  [ -e /etc/cloud ] || install -D /dev/null /etc/cloud/cloud-init.disabled
  from_debian bind9 unbound zsh fish man-db shellcheck cloud-init apt-utils gnupg gpgv python3-dbus python3-gi pebble openssl
  if ! [ -e /lib/systemd/systemd-resolved ]; then
    # The package would replace /etc/resolv.conf.
    unpacked "$work/resolved" systemd-resolved
    PATH=$work/resolved/lib/systemd:$work/resolved/usr/bin:$PATH
  fi
  if ! command -v firewalld >/dev/null; then
    # The package would close the ports of this host at its next boot.
    unpacked "$work/firewalld" firewalld python3-firewall python3-nftables
    PATH=$work/firewalld/usr/sbin:$work/firewalld/usr/bin:$PATH
  fi

  from_conda consul=1.7 traefik prometheus
  expose consul traefik
  # Debian's Prometheus has no client for Consul.
  ln -s "$conda/prometheus" "$work/tools/prometheus-upstream"
  /usr/bin/python3 -m venv --system-site-packages "$work/python"
  "$work/python/bin/pip" install --quiet --disable-pip-version-check py-consul
  PATH=$work/python/bin:$PATH
}

install_cron_and_sshd() {
  step "tools: cron and sshd"
  from_debian cron openssh-server
}

install_patroni_and_ansible() {
  step "tools: Patroni and Ansible"
  from_debian patroni python3-etcd python3-psycopg2 ansible-core
}

install_cargo_deb() {
  step "tools: cargo-deb"
  from_crates cargo-deb@3.8.0 --no-default-features
}

install_browser() {
  step "tools: Chromium"
  from_debian chromium clang python3
  install_node
}

install_webassembly() {
  step "tools: Rust's library for WebAssembly"
  rustup target add wasm32-unknown-unknown
}

install_cargo_fuzz() {
  step "tools: cargo-fuzz"
  from_debian g++ xz-utils
  from_crates cargo-fuzz@0.13.2
}
