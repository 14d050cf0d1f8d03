#cloud-config
# Makes a new droplet a node of a gossipd cluster at its first boot:
#   doctl compute droplet create swarm2 ... --user-data-file user-data.yaml
# Fill in the variables in the first file. All programs on a droplet can read its user data, so use a token that
# expires: 'gossipctl join-token --rotate --expires 1h worker'.
# For a whole group, use one copy for all managers and one for all workers: docs/autoscaling.md.
package_update: true
packages: [curl]

write_files:
  - path: /root/gossipd.env
    permissions: "0600"
    content: |
      # A release: the address of its site, its version, and the checksum of its key. The copy on the site has all three.
      GOSSIPD_SITE=
      GOSSIPD_VERSION=
      GOSSIPD_SITE_KEY_SHA256=
      # "yes": also install the services agent from the site.
      GOSSIPD_SERVICES=
      # In place of a site, the Debian package: a path or an https URL. The checksum is optional.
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
      # The private interface, and more options for ufw/setup.sh: --overlay --encrypted --keep-ports --close-docker-tcp
      GOSSIPD_INTERFACE=eth1
      GOSSIPD_UFW_OPTIONS=""
      # More lines of gossipd.toml, such as 'forget_after = "10m"'. This script sets advertise_addr and [join].
      GOSSIPD_CONFIG_LINES=''
      # A file for services.d, such as 'service = [{ name = "web", port = 80 }]'.
      GOSSIPD_SERVICES_LINES=''

  # The scripts deploy/install.sh (its first part) and deploy/cloud-init/gossipd-droplet, compressed and without comments: AWS takes 16 KB.
  - path: /usr/local/sbin/gossipd-install
    permissions: "0644"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYbXPbxhH+zl+xhilTVALCkuM0pUpNXNtxPHUcj2V3OrUczgk4khjhzXeAJFrWf++z9wICFNW0oxmRvNvb93127x4+iM7TItKrwcOBljWFshkMdFrL2WhkPueXUum0LPj3hVzP9UocPf2Rfw0qVS6VyGdpoWuRZRMwEUuRgrRepZriMs9FkZBZGw1EkshkFl0KFWXpebQstU6rJHSHI7PNElRaLGeRrONIVHXkFrSnnyyr5UCXjYql3lC5hUmW6nqStLT8EyrJop6XVQ0j3JFELkST1a0OWqrLFOcHcdboWqq5LuMLWc8i1RQtUcJrasJbg2ZxNYe3mmoWNVrBe0JJTxhhMzKb7JBFmSVSwV2UqPUc/PhrvBLFEvo/hqvFen9MN1TBynpBoz09pT19VowoGDr/Bvh6EBzT7QAerTI405zASbNB30jLhEY6evXiwz/ehmf7nx6Hf/18Ng4/PQv/LcKv+BV+Prv56fuzW09yGE4mk2g5opNHR8z4SijL1EuggJfg+Ck52QuRZlskZkdepzUdMkWe6kbLOzTHUE9SGK5kVnl6I3QltCc2eRJegvwwoBPE5zIqmiyjo5NHhnWqfRpuOcs66pCdsFSyovDL9UsaGQd8dzbpf44cp1zm51IZRjZkcZ2RXdRgsEv+AFlR8YkBtcEb7u+7r/QdHY7H2LIhuXGRnn53VTZZQrfQjzdX6aLG5ycK2S+OKKDP9O0bfv8cDCAH6plCsNoZi/SX61/gPhvrYGi2TUTMt7lz4id6gNpt9y1XzgsWpqM/hocURVWfgZIdV3jJLqe+YSm/SFJFYcU2mb296OA2oEeP7gQAJ05OOqyNz3JxIedXpbqY2yJw/uMVOC+/qGUO8xJ2XK1ERSOVU6gWYMckwYhe/uv1h3bT5tmIfv34jl6//UAfXr7/zUQjLxP6y9On/hh7kd3ocMW5MqkuluGXRqo1XImNutE2b4460W5ziEZ/nBqaKU0OqOU0NBk0AODMl7L25giAZIJSJmqKOs2sb7Ay3H/x8u+vn72d//L+97cfXr59MSvKgreUiOv0UtKb5/Nnb97MnhMYhkvG3i/QrqQX0HU6/d0C1nQ6C8NFCXQL47JgR5pcMZk5PqakhFx4QWhJQycZCptFooPgucnAoqyJBWTAruAAdh4E/BWk52sS2F1JBb1LQKAODsbuNKcqnGrsCyhc1vTYpRWnOa8DHwi6Ec4b3lQujKcJazAqoOPjVhOzfiU0GReopmKuB2P6EyeZY6GxPV02CkAiWIVaNbLDfXwnI50vAotwCnCsCjr0R6QW8eCOhRkS7KfHzkjGOwpgBSqDzhu9NpY+eUx5WjS11GDaFDQ0zY0yAY2nbQQCw1tnEtn0xHx3WQLMsN8AGU8MZCRlITllUTouoVx6+bSz4Tb16HeaKoE874bjnSeQqSAwsq0lsSg4DTwN43JcKiXjGuET9ffEELwxydRRBnicn6/n6GhOuXRBAPYChtzN3lCnecOeaIXgXLfAkK/IFJucd+IFrozi4uqCRgCr2YyC9zK/DDzc0/CIbkc4KzMtrV2IRyFyFkdpVYvzTOqw4jYBtMaBQtaLNENgOotcMUDKLj7Q0DCBN2W8Ku2vYxsXyEihUyVwFkCMJou/kFpgRc+dTA4ix4qrgS0GrJaX6ApcFZWILwS3iEffky55CYiqGmhKGBlMYWalYNgVtTlQyOuazsuyjqqRgbKkvCqYxLbKRmUULvTpG7gbSQ04e8qQYbEvGt4cPnx4EN0yzPPsFpnO+K2fAZ4htSSuGc91k7teEgz37ZyHJfobA+U4IEQEMaAQzcV2j6oEh1L1B5hEntMnnS4LmYTn69me/ox5JtrTNInaZm21488b19b3JugsBl0XGNBWc4x9LuNadbsDoMf9H3/4wdve2ebyc/bs2sXaZpDt+Mf6o0PJlc8e47jgBKObGWx1rJBvx7y34qCnetMjTN1YG3zsnSGdbmpU4uFUR5VQdSoyVnnj0J1an7jF7qzLx3wZmNQ2I3xoMSMwqTwbOheHHGgzhLTZLVi6U486beiLaUOpmk5f1vF0emokvoG82S4ddhG/A2M9C9stbqdyOmUeetZ1QEBnDsQ96XMRr6SjMbyfvfswnX40mAcZSpUq/K1M5EwU63b7FOh1Xl6DDrP8TKF+zFb8pUkVy8Wc1nAsuL3Irkhz+pWsp9NnWVZefSxEwxhVp7FgwF4IoE2PlSF7XWiJWpTvfchSsLa0xvVoOhBx613cQexuqvWynzMWGdXNgqu0XpFA4iPTuaIwkSh5X9oR7ceJH4J4RrOS2/JhvcZbGniZqFy02w1YIdF91vxpltdCnWPNZREzRLZebgSZX4hofGERsTXEdhxXYi3nKaWm4xrloceronn3qpvmjPanvz5D6Z5+/O2083UidGxqoGNy18GRKYegTX6jGK4lZS65MNuEC92V8x7oMGt9qTuWtwbLbiPeEfvOQR+S/zXo9xrr4jLB52T51QTMRMGj/F2MtMi8zx0YVzGDHQatR0B9tGPj/LYZH6IZ7zB7HGwZewgNpY3xSmCe4xSw2QDBiO/m7H/JtLis1vOFKvP+TaKLfG6aCzmQlsjFuzvN8Zwrbcq5ro9kcuR2ZvOTS5i73tLn5e8YfnS0q7NuQhpxrac9TWfSQ4PcusTO93R4iH8TbHV6pAunCYobg82ZUKh4hRyKOTPG3a6pZCaFvYLzvclmwMw/YLSNYLjfGOPDfBxiammu7WDnLqbOHdzkGQlp2/m9kPEwRm3LPsa8ZHk9MHnsOkpn7Ps/xATbKdyT5vYY6LrOvnPEKGR8AfcVZahheIiagYDw+mu1aJN/6ySFzzvRltm9irejqENPA0E7jNnnwQhzrqUKxhsg2gy0vbHBvglQ69J7/GYuYy7ELWpP2xrTBkm87+4hbnHGE0Mmkqpq/HDgXwoowESNm+YRK9bWygsul2D4JPCZezQp5BWT5EDYRbvAXwJ32Zn3x0fQQtr90xoDcsAluT0ntXsnW2f9eLSDrZ1aAMR2irF8W5iBgX5k4zli1s+PyIcHcOkgyLiEgcQ2YD5kGvAiRX+bUFivK2Qtbg0xVAljOgq3L+6Og5tKzBMlrrSf7IMObzoU63vcAhSLczSetncvNubvIOIRH0MZK7QneiTjYOua7PJUr3ENypMQn43mtzJEe8IX82Bg0RCxfzDzc7p7KnBn6rwyjuWrvJI8C/lgMIOWOb/EJQL3pwK3G25rvR1Z8B0PLDCKydoI7O0rCYvUZoMvaSkF0R8e+MpFyO9gyeYZrJfbfbIWf827nPW8L06XH64k9x3lvFyQuysZ4zec3TGyiqGY76AjQZ8WixxWHBqUMIW7SU2z7ivUq9UH/j5/TkUo+rWLHXYNmmPK7RZC97JuggmSneU27uOfc8QNTxQb+ml46x8ia4l7D5vI/b/DcdcgXKM5txr1ocII6wuZraX2KGnFtE8cnRjSVgBtjsCDm9BtnHdf8/IPrluZ0jaI3quCDVN7tv8AuSqv3AcAJBf1bDS8+afleds+aLtX/XByEEUjayIU/g+GP1uAsRkAAA==
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYbVPbSBL+rl/RaJ0YEoRtdje5M+VUecEQNgRTwO7VHrCqQRrbCvLI0UiwDvDfr3tmJI1kk8pVimDknp5+efrpbv200bmNREfOHMkz8HjuONNEymgR+pNcBFmUCOknIl4Ollw6O9DJZdqJk4DFHUkHjbAXCZmxOHYWaTJN2XxQPA/TZBHzzGFTFomB2248bz32+m+h1Xtuu44TTeAKWj+BN82gCzd7kM24cAAfeim4rZ4LN/D0BBMWxeAGTIgkg5SzEM+7KLajZJxJ5NyzNGK3MZcD0u89O5HIeDphAccHR+OLi+OzA//49HJ0fjjcH/U9ns16zxgAHkpL4GI0Orig0wsW3LGpffZsuP9peDSiL7Pkjgvrq9/Hx6f+5fjT6LT81p9EMV8r4h8enygtyQLFmqoOx3+cHozOjej5aHgw/O1k5P/2lz88OfHPzsdH58PPykJluh8k8zkTYdMFf3/8+fPw9EALpvdRwKW/6tPF6PzP4/3Rhe1cHAluh2R/fHp4fOSfHJ+O9L1RVlNxfDmyHtOvV51n556nEnFkCf45Or84HqsI3fGlL2ds99d3DUX+p9Ff/sXHIX5DcgiCb5hgY7eBgrqo3S7dGrSaDuI5d9VHVOjCxgAQ00ZRoYBQnguqhdVswQsJhFq4C0trOSnsVRAz3wHBot9J86qK1PMOC8OUS8kl1sSc3XH/IUnv/EkShzx1nAnPgtnmFjyqytjAmsXLSKLT6u2E/NZclfIsTwV0USpgkkNrFyIqJoBZli1kv9N5swUzJiHI05gO4K36c8C8gKdZNIkClnG5p596E3lxAp6HetMl/Ape0rzWbe26sLen7kDdwQKl9cOGoJLhkgW6tilYPxureTAjvT8D1I9g6BRGZD5HrcGMB3f4+2seIbU8O2i6P09SXiRdmvBMkhQEm3P0HCoQfB6fjwqQExL2IEwgkr6hMB6iAXTKLaJi/iQ5wfE6lQF/kiZznwBoLvuRWGqHq4RtonOKtbYKblOqUx5zypnis+K+AqLmOkWWnlBAq0PetagTtEaoAKZl1x5zXyaDqhCJaXkseaW8isTKNZSDyCRorf3fLENMCGqZaCrUjhlw75HywgjrykWKfD+B9vjsEknmYvBKXov2Wu+MhKKDD24LoyAyP1moruf+WJANQlQ+m9Yq7O6pcIHxqcztqmcqUug9qeIphckIBVkMcz6/RRpF0COo5ywDEX6RiaC/oxibG6QJ9hh9FKtlmnIsv6/QdiWPJ24/S3Pe3gPEUpJOeaZbjcnENLpXbafqQX2v9Vh82ETgon9VI3Nh90Mn5PcdkccK7KR76/m5CJerj3QwK0VAOl+SSHhKhX0YQT9AcXV/HbSasdQXBWsBHB1cfjr1eh5ySxklxXRICZMX7zOEpCjphyQNMSloGYSW80RJ4yF4EXgjaMvO35urbeFpbQu/Gnr/9W/ebA123nSue4NOu6Yak+9YeMNyottev0YYbJDDpovSGf1J8ZOxsOqiKpDPZSz1sGT3VRCq+TRaMWCTgpfaLyhzcPTjqReyjO0s2TxWhIe3zNXItb6WXyie0rtymmtWJvXhhqFk1LYyUyTQGMT08IhB0mVSeW+hHf9c6RPmmcUdki3BzWYR3p6EWLWSegeDIM4lVRmLaeBcKhL8J8IxlXx3NFw1ihRcNVR3CaraP4am5AL7dxtjpuVU8AATB8lEfdwfaveCRGQ4LFO145CrJ1wKPVDo+y5cK5i6+OilgWQbsPH9f1Ok6soK+phWn+Y+RUAFlRYUqgZCtyKYEbh/w5vNVm/LJXbZgOI0tFl4T51Pcp/mmafrKyq19mrKazMl2F6VE3odnDRkKTrFwLhWyVT85daXh28Ff9VYzEIfiqYcGP5kD4nOj+wD8vT9uhDXrGmOgkmeETisQLB7vIPdRnGULasrGeBYiBBM4SHKZhBlJS6EAkOZcAJKmBIewsKkmkZzodkdqhg4PK5CU/O7uVe9EBR7wSKLKH3GRmr4YJ+rDFhtF1tUIqYz1Fcb1XbNEN7Ml5qEW0U2V1GjFCiWoAlZYokK/lCUaREoPWZTurTdKlZmeCmpCUVqNyC7aBbBQ8bpWZrk01kf7LVAwXC10JRJic7hJEplpnjErS5cdUkkVmzrl1igsy5qYG6vpIR2NS9YfQ3HAN0s27qckdIyMrGEoFvuCBaFYcO82sCGxbxvXe/f3k1JZQ0sGLYinrxncYT0NWMpCzALstwGNB2ihmo7WKsrTIj1EXS3fIoPVWXos/WlQRurs1sZe3NVmrvT7/jXYBld3+mRuxccTQzh4/jiclv93z8bn19SlNVWdja8/LiNqVigLyR3uwSJTYPLbWVfW1/ets0ilC8AS/4Od5XkAXDKwXSXbx5wwKympt0Pr3tN+lEtB0p5qI5qPEUE9WCGRIDdbn27bUzCa6eJjbUDdtUx10/0NNytH2A1zyi+Kx6RKY/F1dbC/p3bn+36Fyt7vo5ToT7SICnVbNcY2YwEFZiopT+oEBPcjGJUskfZrpU0Thiu01iZbFvclTdA9b1odRVQG4AhQB2jfPJQ+hqjEFIm/fJvlz5+tVUxID017j+wVBRPzDUoS2pXJxpHzlAUv0YcZPnCxQ2hAlINj63HAin9t56XYLeO2fLZWpT/OPyPtSE5zqO1W9W7O83xr6SrZ4TqisqZWm8uF/12rZOhDtXo3LZ1T33waKxkmrqtvaE4dS3UtHFzLVI+T3DxRuVXbb2yqqQj9uidgFKh9v/iJLmxDW2jvtj5bd2otOpuZPQL+wRFo9gjqqno+ioU8gl/rnZgcKPGIctofI7q4wibmCDVvd33O1381+v/6123qzQ+I4/YFxZAy5J57DQ6vh0cUy3gzaH77pcueNMS4RUvveDKmnwY/R9eOlH0fGXM6uJdvEG0LWxesf4QDZ+lLwfGnV+0DzILMas1k6pV3FpfVKxqFjZf1r1oVEPwqR7Xbvc7huBBzxyk2kc4DNrm1exg5zvChCI9bsuv/xyaWnDXHNjh4p4AtZnPmbyD7vv3RLkVvOxawtR9WK+BKEguEYFzmiPQuTSD2vtJtQHrNYmDsVGVFf1t3mxiWeME/SXJU8Fi0uPldSVu7RYuaAdGqhLYOGtyO1k05yklq5JOec2q1QZRUT/JbcOCpzO2kDhWBIwWDFy41m8faw12a6+vHCdLIy4HXScXGV5qLZ1hQnOw+ra1uak+wFvobWlSx5qhJ0jI6Om7bn0CzBpr5kT9D/NI5BlXYMRlAKlM4MLI0ZMsXUZi2rdeEKGrWS7d9ZNtJRYJHP7WTCL0EodSEqN66DmK9Wrb8/cX477rrLyrcv4Hc4F4XFwaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
