#cloud-config
# Makes a new droplet a node of a gossipd cluster at its first boot:
#   doctl compute droplet create swarm2 … --user-data-file user-data.yaml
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
      # The same for the services agent, if the node is to run containers, and its options. Add docker.io to `packages`.
      GOSSIPD_SERVICES_PACKAGE=
      GOSSIPD_SERVICES_PACKAGE_SHA256=
      GOSSIPD_SERVICES_OPTIONS="--docker-api /run/gossipd-docker.sock"
      # Members to join through, separated by spaces, such as "10.130.27.207 10.130.39.87:7946".
      GOSSIPD_SEEDS=""
      # Or a command that prints them. It runs each minute, with the variables of /etc/gossipd/seeds.env.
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
      # Makes this host a node of a gossipd cluster. Does nothing if it is one already. Reads its variables from the
      # file in the first argument, or from the environment. Checks all of them before it changes anything.
      set -eu

      say() { printf 'gossipd-droplet: %s\n' "$*"; }
      fail() { printf 'gossipd-droplet: %s\n' "$*" >&2; exit 1; }

      if [ $# -gt 0 ]; then
        [ -r "$1" ] || fail "cannot read $1"
        # shellcheck source=/dev/null
        . "$1"
      fi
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

      is_member() { gossipctl members -q >/dev/null 2>&1; }
      if is_member; then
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

      download=$(mktemp -d)
      trap 'rm -rf "$download"' EXIT
      # apt reads packages as the unprivileged user _apt.
      chmod 755 "$download"
      # NAME SOURCE CHECKSUM
      fetch() {
        case $2 in
          https://*) curl -fsSL --retry 5 -o "$download/$1.deb" "$2" ;;
          *) cp -- "$2" "$download/$1.deb" ;;
        esac
        [ -z "$3" ] || echo "$3  $download/$1.deb" | sha256sum --check --quiet
      }
      export DEBIAN_FRONTEND=noninteractive
      [ -z "$services_package" ] || fetch gossipd-services "$services_package" "${GOSSIPD_SERVICES_PACKAGE_SHA256:-}"
      if ! command -v gossipd >/dev/null 2>&1; then
        [ -n "$package" ] || fail "gossipd is not installed, and GOSSIPD_PACKAGE does not say where the package is"
        fetch gossipd "$package" "${GOSSIPD_PACKAGE_SHA256:-}"
        apt-get install -qy "$download/gossipd.deb"
      fi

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
        (umask 077 && printf '\nCOMMAND=. /etc/gossipd/seeds-command\n' >>/etc/gossipd/seeds.env)
        # Before the daemon starts, so that a founder finds the cluster.
        systemctl start gossipd-seeds || say "the command for the seeds fails: journalctl -u gossipd-seeds"
        systemctl enable --now gossipd-seeds.timer
      fi
      systemctl restart gossipd || fail "gossipd does not start, perhaps because of GOSSIPD_CONFIG_LINES: journalctl -u gossipd"
      if [ -n "$services_package" ]; then
        printf 'OPTIONS=%s\n' "${GOSSIPD_SERVICES_OPTIONS:-}" >/etc/default/gossipd-services
        apt-get install -qy "$download/gossipd-services.deb"
      fi

      tries=0
      until is_member; do
        tries=$((tries + 1))
        [ "$tries" -le 60 ] || fail "not in a cluster after a minute; the daemon keeps trying: gossipctl status"
        [ -n "$seeds" ] || gossipctl init >/dev/null 2>&1 || true
        sleep 1
      done
      # The token is no longer needed.
      rm -f /etc/gossipd/join-token
      [ $# -eq 0 ] || sed -i -E 's/^(GOSSIPD_JOIN_TOKEN|GOSSIPD_FOUNDER_TOKEN[A-Z_]*)=.*/\1=/' "$1"
      say "this node is in a cluster:"
      gossipctl members

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
