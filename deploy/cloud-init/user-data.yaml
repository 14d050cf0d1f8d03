#cloud-config
# Makes a new droplet a node of a gossipd cluster at its first boot:
#   doctl compute droplet create swarm2 ... --user-data-file user-data.yaml
# Fill in the variables in the first file. All programs on a droplet can read its user data, so use a token that
# expires: 'gossipctl join-token --rotate --expires 1h worker'.
# For a whole group, use one copy for all managers and one for all workers: docs/autoscaling.md.
package_update: true
packages: [curl, ufw]

write_files:
  - path: /root/gossipd.env
    permissions: "0600"
    content: |
      # The Debian package: a path or an https URL. The checksum is optional.
      GOSSIPD_PACKAGE=
      GOSSIPD_PACKAGE_SHA256=
      # The same for the services agent, if the node is to run containers, and its options.
      GOSSIPD_SERVICES_PACKAGE=
      GOSSIPD_SERVICES_PACKAGE_SHA256=
      GOSSIPD_SERVICES_OPTIONS="--docker-api /run/gossipd-docker.sock"
      # More packages of the distribution, separated by spaces, such as "docker.io" for the services agent.
      GOSSIPD_MORE_PACKAGES=""
      # Members to join through, separated by spaces, such as "10.130.27.207 10.130.39.87:7946".
      GOSSIPD_SEEDS=""
      # Or a command that prints them. A timer runs it, with the variables of /etc/gossipd/seeds.env.
      GOSSIPD_SEEDS_COMMAND=""
      # The join token, or the file that contains it. A founder's token has to be in a file, from a secret store.
      GOSSIPD_JOIN_TOKEN=
      GOSSIPD_JOIN_TOKEN_FILE=
      # Without a secret store. Each program of the machine can then control the cluster, so this manager runs no tasks.
      GOSSIPD_FOUNDER_TOKEN_READABLE_BY_ALL_PROGRAMS=
      # "yes" on the first node: creates a new cluster. Leave seeds and token empty.
      GOSSIPD_FOUND=
      # The private interface, and more options for ufw/setup.sh: --overlay --encrypted --close-docker-tcp
      GOSSIPD_INTERFACE=eth1
      GOSSIPD_UFW_OPTIONS=""
      # More lines of gossipd.toml, such as 'forget_after = "10m"'. This script sets advertise_addr and [join].
      GOSSIPD_CONFIG_LINES=''
      # A file for services.d, such as 'service = [{ name = "web", port = 80 }]'.
      GOSSIPD_SERVICES_LINES=''

  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    content: |
      #!/bin/sh
      # Makes this host a node of a gossipd cluster. A second run finishes what is missing. Reads its variables from
      # the file in the first argument, or from the environment. Checks all of them before it changes anything.
      set -eu

      say() { printf 'gossipd-droplet: %s\n' "$*"; }
      fail() { printf 'gossipd-droplet: %s\n' "$*" >&2; exit 1; }

      if [ $# -gt 0 ]; then
        [ -r "$1" ] || fail "cannot read $1"
        # shellcheck source=/dev/null
        . "$1"
      fi
      variables=${1:-}
      interface=${GOSSIPD_INTERFACE:-eth1}
      seeds=${GOSSIPD_SEEDS:-}
      package=${GOSSIPD_PACKAGE:-}
      token=${GOSSIPD_JOIN_TOKEN:-}
      token_file=${GOSSIPD_JOIN_TOKEN_FILE:-}
      open_token=${GOSSIPD_FOUNDER_TOKEN_READABLE_BY_ALL_PROGRAMS:-}
      seeds_command=${GOSSIPD_SEEDS_COMMAND:-}
      services_package=${GOSSIPD_SERVICES_PACKAGE:-}
      lines=${GOSSIPD_CONFIG_LINES:-}
      # gossipctl and the daemon read these variables too.
      unset GOSSIPD_JOIN_TOKEN GOSSIPD_JOIN_TOKEN_FILE GOSSIPD_SEEDS
      [ -z "$seeds_command" ] || seeds="$seeds file:/run/gossipd-seeds/addresses"

      download=$(mktemp -d)
      trap 'rm -rf "$download"' EXIT
      # apt reads packages as the unprivileged user _apt.
      chmod 755 "$download"
      export DEBIAN_FRONTEND=noninteractive

      has() { command -v "$1" >/dev/null 2>&1; }
      is_member() { gossipctl members -q >/dev/null 2>&1; }
      is_installed() { dpkg-query --status "$1" 2>/dev/null | grep -q '^Status: .* installed$'; }
      # At a first boot, another program often has a lock of dpkg or apt. apt's own option waits for dpkg's locks only.
      apt_get() {
        waited=0
        until printed=$(LC_ALL=C apt-get -qy "$@" 2>&1); do
          case $printed in
            *"Could not get lock"* | *"locked by another process"*)
              [ "$waited" -gt 0 ] || say "waiting for the lock of dpkg or apt" ;;
            *"dpkg was interrupted"*) dpkg --configure -a || true ;;
            *) printf '%s\n' "$printed" >&2; return 1 ;;
          esac
          [ "$waited" -lt 1800 ] || fail "apt is busy for 30 minutes; run 'gossipd-droplet${variables:+ $variables}' later: $printed"
          sleep 3
          waited=$((waited + 3))
        done
        printf '%s\n' "$printed"
      }
      # cloud-init gives up on a lock, so its `packages` may be missing, and the lists of packages may be old.
      add() {
        apt_get install "$@" || { apt_get update || true; apt_get install "$@"; } ||
          fail "cannot install $*; correct that, and run 'gossipd-droplet${variables:+ $variables}'"
      }
      # NAME SOURCE CHECKSUM
      fetch() {
        [ ! -e "$download/$1.deb" ] || return 0
        case $2 in
          https://*) has curl || add curl ca-certificates; curl -fsSL --retry 5 -o "$download/$1.deb" "$2" ;;
          *) cp -- "$2" "$download/$1.deb" ;;
        esac
        [ -z "$3" ] || echo "$3  $download/$1.deb" | sha256sum --check --quiet
      }
      add_more_packages() {
        for name in ${GOSSIPD_MORE_PACKAGES:-}; do is_installed "$name" || add "$name"; done
      }
      fetch_services() { fetch gossipd-services "$services_package" "${GOSSIPD_SERVICES_PACKAGE_SHA256:-}"; }
      add_services() {
        if [ -z "$services_package" ] || is_installed gossipd-services; then return; fi
        fetch_services
        printf 'OPTIONS=%s\n' "${GOSSIPD_SERVICES_OPTIONS:-}" >/etc/default/gossipd-services
        add "$download/gossipd-services.deb"
      }
      is_worker() { gossipctl members --format ndjson --filter role=worker | grep -q '"self":true'; }
      # A worker keeps its token, to join again when its certificate has expired. Another token in that file is the operator's.
      forget_token() {
        given=${open_token:-${token:-$(cat "$token_file" 2>/dev/null || true)}}
        if [ "$(cat /etc/gossipd/join-token 2>/dev/null)" = "$given" ]; then
          case $given in
            GDTKN-1-*) is_worker || rm -f /etc/gossipd/join-token ;;
            *) rm -f /etc/gossipd/join-token ;;
          esac
        fi
        [ -z "$variables" ] || sed -i -E 's/^(GOSSIPD_JOIN_TOKEN|GOSSIPD_FOUNDER_TOKEN[A-Z_]*)=.*/\1=/' "$variables"
      }

      if is_member; then
        forget_token
        add_more_packages
        add_services
        say "this node is in a cluster already"
        exit 0
      fi

      case $token in
        GDTKN-2-*) fail "a founder's token is the key of the CA, and containers can read user data:" \
          "use GOSSIPD_JOIN_TOKEN_FILE, or GOSSIPD_FOUNDER_TOKEN_READABLE_BY_ALL_PROGRAMS" ;;
      esac
      has_line() { printf '%s\n' "$lines" | grep -qE "^ *($1)"; }
      ! has_line 'advertise_addr|\[join' || fail "GOSSIPD_CONFIG_LINES: use GOSSIPD_INTERFACE and GOSSIPD_SEEDS instead"
      if [ -n "$open_token" ]; then
        [ -z "$token$token_file" ] || fail "there are two tokens: leave GOSSIPD_JOIN_TOKEN and GOSSIPD_JOIN_TOKEN_FILE out"
        ! has_line availability || fail "a manager with its token in the user data is drained: leave availability out"
        token=$open_token
      elif [ -n "$token_file" ]; then
        [ -r "$token_file" ] || fail "cannot read the join token from $token_file"
        token=$(cat "$token_file")
      fi
      if [ "${GOSSIPD_FOUND:-}" = yes ]; then
        [ -z "$seeds$token" ] || fail "GOSSIPD_FOUND=yes makes a new cluster: leave seeds and token out"
      else
        [ -n "$seeds" ] || fail "no member to join through: set GOSSIPD_SEEDS, or GOSSIPD_FOUND=yes on the first node"
        [ -n "$token" ] || fail "no join token: set GOSSIPD_JOIN_TOKEN or GOSSIPD_JOIN_TOKEN_FILE;" \
          "'gossipctl join-token -q worker' prints it on a manager"
        case $token in
          *[!A-Za-z0-9-]*) fail "the join token contains invalid characters" ;;
          GDTKN-*) ;;
          *) fail "the join token does not begin with GDTKN-" ;;
        esac
        case $seeds in
          *[!][A-Za-z0-9.:/_\ -]*) fail "GOSSIPD_SEEDS: expected HOST, HOST:PORT or file:PATH, separated by spaces, not '$seeds'" ;;
        esac
      fi
      ip link show dev "$interface" >/dev/null 2>&1 || fail "there is no interface $interface on this machine"

      [ -z "$services_package" ] || fetch_services
      if ! has gossipd || { [ -n "$package" ] && ! is_installed gossipd; }; then
        [ -n "$package" ] || fail "gossipd is not installed, and GOSSIPD_PACKAGE does not say where the package is"
        fetch gossipd "$package" "${GOSSIPD_PACKAGE_SHA256:-}"
        add "$download/gossipd.deb"
      fi
      has ufw || add ufw
      add_more_packages

      # Split the options at spaces.
      # shellcheck disable=SC2086
      sh /usr/share/gossipd/ufw/setup.sh --interface "$interface" ${services_package:+--overlay} ${GOSSIPD_UFW_OPTIONS:-}

      {
        printf 'advertise_addr = "%s"\n' "$interface"
        [ -z "$open_token" ] || echo 'availability = "drain"'
        printf '%s\n' "$lines"
        if [ -n "$seeds" ]; then
          printf '\n[join]\nremotes = ['
          for seed in $seeds; do printf '"%s", ' "$seed"; done
          printf ']\ntoken_file = "/etc/gossipd/join-token"\n'
        fi
        # Names such as web.service.gossip.internal.
        has_line '\[dns|dns[. =]' || printf '\n[dns]\nlisten = "127.0.0.1:8600"\n'
      } >/etc/gossipd/gossipd.toml
      if [ -n "$token" ]; then
        install -m 0640 -g gossipd /dev/null /etc/gossipd/join-token
        printf '%s\n' "$token" >/etc/gossipd/join-token
      fi
      if [ -n "${GOSSIPD_SERVICES_LINES:-}" ]; then
        printf '%s\n' "$GOSSIPD_SERVICES_LINES" | install -D -m 0644 /dev/stdin /etc/gossipd/services.d/user-data.toml
      fi
      if [ -n "$seeds_command" ]; then
        printf '%s\n' "$seeds_command" | install -m 0600 /dev/stdin /etc/gossipd/seeds-command
        line='COMMAND=. /etc/gossipd/seeds-command'
        grep -sqxF "$line" /etc/gossipd/seeds.env || (umask 077 && printf '\n%s\n' "$line" >>/etc/gossipd/seeds.env)
        # Before the daemon starts, so that a founder finds the cluster.
        systemctl start gossipd-seeds || say "the command for the seeds fails: journalctl -u gossipd-seeds"
        systemctl enable --now gossipd-seeds.timer
      fi
      systemctl restart gossipd || fail "gossipd does not start, perhaps because of GOSSIPD_CONFIG_LINES: journalctl -u gossipd"
      add_services

      tries=0
      until is_member; do
        tries=$((tries + 1))
        [ "$tries" -le 60 ] || fail "not in a cluster after a minute; the daemon keeps trying: gossipctl status"
        [ -n "$seeds" ] || gossipctl init >/dev/null 2>&1 || true
        sleep 1
      done
      forget_token
      say "this node is in a cluster:"
      gossipctl members

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
