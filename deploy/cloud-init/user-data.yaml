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
    content: H4sIAAAAAAACA5VZe3PbRg7/X58CYeTo0ZC0nKbXo09uc4mbZi5NM3nc3JwfmjW5kjimSIZLWnYcf/cDsA+Rstz2kkxE7gPA4vEDsHz8KLxI81Ate497Stbgy6bXU2ktp4MB/86uZKXSIqf3S3kzU0tx8PwHekuKdZ4VIlH00iurYlGJ1TTNVS2yLECKYiFS3FcvUwVxsVqJPAEeG/REkshkGl6JKszSi3BRKJWWiW82hzxN7Ko0X0xDWcehKOvQDCi7PliUi54qmiqWarPKDARZquogcWvpFUWSeT0ryhpPZLYkci6arHYyKFldpbi/F2eNqmU1U0V8KetpWDW5W5TQWBXQVK+Zr2eouqacho2qUJWiknZhiJMhT5JC5kWWyArVBUl1M0N69BgvRb5A+fdR7+JmOIJbKPGU9RwGeyqCPXWaD8DrG/16+Dj2DuGuhxotM1Qm78CdPAHfQMkEBip8/erTv975p8OTff/vZ6cj/+SF/1/hf8U3/+z09senp3d2ycQPgiBcDODoyQERXotKE7UcwKMhVHwEhvdcpNnWEp6R12kNE1qxSlWj5L01hyieBN9fyqy065npUii7mP3Ev8LlEw+O0D5XYd5kGRwcPdGkRR0vpdrSlNbShDSwqGQJ/pfrYxw4YHlTZd2YdxkKev2ANfTdadD9HZh9K7m6kBVv0zaN6wz0oEImuwTsoduUtKMHzrr94dA8wncwGY1wStvs1rhC9N26aLIE7lAmmlym8xp/T8AnxZlFHpzBt2/4/rPXQz4oHkeKlo5Prb5c/4L61c7g9XmaVcBPM6PlE3iEke7mNVVyHGKmwvP+BMKw7BKoZEsVlrNxum+k1MskrcAv6Uw8txeO7zx48uSekXDH0VGLNOtsJS7lbF1UlzMdJUZ/NILKW13WcoXHS0hxdSVKGFQr8Ks5kqMl3gCO//Pmk5vUjjiAXz+/hzfvPsGn4w+/sTVWRQJ/e/7cbiMtkhoN8BhVJuXlwv/SyOoGVYkTdWN85aBlbednMDj/yGsiCMbgKPXZg3qISLOFrO1xBEJqgrEO0OR1mmnd4Eh/+Or4n29evJv98uH3d5+O372a5kVOU5WI6/RKwtuXsxdv305fAhL0F4TUX1C6Al6hrFH0u0a0KJr6/rxA+PPjIidFsq+wZ44OISmQL2pBKAl9wxkF5kGAsfeSPTAvaiAGGYKbN8Zzjj16xKUXNyBwdikrlLtAjFTeeGR2k6uiUvl8HviLGvaNW5Gb0zgCCKBsgPuZNhRz1jTgGB7Kg8NDJwmPr4UCVkHVlER1PII/URJv8/ns6aKpEGkEiVBXjWxRH93zSKMLT0NghXhd5TCxW6QSce/eCTN0sB/3zSEJEMHDU2BkwEWjbvikz/ZhleZNLRUSbXLoc/aDTKDEkbOAx7RVJtGbnvGz8RLEDP2EkPGMISMpckkui6FjHMq4l3U7bW6ORzvTlAnys2o43LkDPRUXMG99kljk5AZ2DQF3XFSVjGs0n6ifAmH05kgcRxnC4+ziZoYpzwiXzgGRP8eD3PdeX6WrhjThmOC+doChv6KnaOe8Zy+kSkgv1pcwQLCaTsH7IFdXnk0J0D+AuwHulZmS+lxoj1ysiB2kZS0uMqn8kpICojVuyGU9TzM0TGuQIgaRso0P0GciqE0ZLwv9dqjtgjxSlKkUuBeBGLMw/vXBASsm5SAYh4YURQOdGGG1uMKsQFFRivhSUIp48hRUQUOIqFWDkgLWFByYVHAhOVHzhlxe13BRFHVYDhjKbE2mc2lTZeDP1ce3qG50aoSz5wQZGvvC/u3k8eNxeEcwf6tBN/L7VPPdhZxIv3WdwdKGXatNDp+pZmUyjNcf6loRh+AfBJ8jD6aUkgF8TDk6p5QFkiiqbt2TyAs4Uekil4l/cTPdU2dYBoV7CkKX5T1mzaKbzL4XYLphyJ1jWbecYbFo3NAJ3i4bbTL44fvvrUJa0xST5ji7ZnFsUwu3NMVCtVcSHJDuyFi4gyCPy2EVV+iEhzS3JE9I1SZxcDDpM1iHMAdppVgWiUpaFZaiqlORkcgbfe6U+sgMtitk2mZjg/2duwBfA4nH/j3tGxX7ZGeuTJzLC+JuxINWbvrCuSmtoui4jqPoI3N8i/ymu2TYtfg9ElZT301RjpVRRDTUtK0AD04NstulLwWWd2YN037x/lMUfWYgRB5VVVT+b0UipyK/cdMfEdIuimtchx3AtMKg4qn4S5NWxBeLt4ZsQTlHtlny7teyjqIXWVasP+eiIeCq01gQis8FQlCHFC97kyuJASo/WJOlSFqvZdVjJkIWd1bFLRhvu1rH+8lj0aPaXrBO6yUIdHz0dAooLFMq+ZDbAQzjxFZGVLhpzi58SK7RlgSWJwYu5uANgqGjW6/5Uy+vRXWBY8aLiCB669WGEb+hReNLDZPuIDoNmRBzlCNIOQ2z8CjH67x5/7rt5pQCPv76AkP34+ffPrYeA6FijoHWkdsKDjkcPOf8LBg2M8VKUmA6h/NNo/oAdPBYl+uO4a1qs52dd9i+tdGa5K8a/cHDGrsE+BssvrLB2AoW5O9jpEbmIaVlbOAYO3SPhaCPOZqV7zL0BDP0jmOPvK3DTlBCqW28FFjkkQtob0DGaN/N3j/wNMzhmA13dH/Lui7VT1EYBrrlw766vJnNq2LVbUTaGMnSYXGjiSIhvdJrVSwdtbLX6FLSliPc2VVuq/GsdjFJZbbUzm2KDnRby8nQsKWTvzJ5rEvNNjmszNSVsHpy2o4B5uuM2xLZVpyYkrca7tme8if4X4BTrbRsPIj9wJTjvMcXVbxEt43JGUftRF3JTAp9V0D9m3a6qb1pcbmnP2xYC/5q5GP11FzrAtM0yEYvVFaQDWDbih0vISuAqxIOtW6Q1iMOHZPEWsb8P9h421HT4WbmCFvbyr63xRgL31F9eeErPLiP/oQM/Ouv5dzF29ZO8F+2jC6zBwV3JbEBbEa9HYcZUimG9bZe5Y022LcprDuVir6bAKfSB/TGTaExsUsUkQtrxeBldffAYgdtdjHyRKcqG1uP2BsL8LCyx473gARzIfOKosbrP/Os5x4EuVzTkhWC+twN8CWSabpm3YIV1yK3hwtEygEeReZ2aebmjrb22opsB1ldKCH268JJ03V4hQe0VSKVLtOuf4TWPIjQBstYJYQoOufTJs758xRTagB+fVOi12L3EqMofgwH/vYFgqFgoIjvUrG1PtEXSzRp4KyrcY1TxM6ssWs7/Tkff8ciaiqwDiSB9kRnycjbateNn6obbMdWiY+/jaI7O7R2QBcEXk+jIdr+0dS2BubKwuypVyUrlq4UKknllzUGEXDE6UYwEdjH5dhlEeR3ZmROvSaSwOpP1sywM19JPFG1maBmMQUvPLfAV8x9uo9LNtdxHd/uLnP4y0lPa94Gp/EPE5JDs3JWzMF0Z3z4DWWzDbRgGMz30BFQHodFBismjBIcuBvX5HEboVasLvB36ZMroqBf29ihx1ByLKzbgdC+NGBj4pKd4Tbq4p9RxC0VMZv1kX9nL0Rria0WHZFKjhbFXbV3jVnaSdSFCmbWZTK9kcqipGbjrlpaNoQtA2ofQQ1uTLdR3kPJy178bnmKSxCd2w1tJre3exG6LNbmBwEEq6jpoH/7b03zzl2+m88PfjAOw4E+Il1M6HTHd3VzETubl4Cp/BKYNNqQsXb7Sr3VcUwiaJdFjhxd9xS5bq1X2PylueQugDTSH+ocXlIPtuHmJD3n+/5xBKfDk/Po57Px6QhlP52EA3fFe3UMg/NhVvS/Xcl6ORrcv+VBFiO2TJIr+hhEl53mjPZaPTyH8ekJzp+ehU/1S6joN8SxIMTGml5oPkAfGE9hfHLqDc5IKvp1YpWexlr7hclCUl2ssq2WgW/8SCp5zV9gZlRAKSdXhQ4xxbDdiAwZX3yNEDxX9O2uO6kH9T2knr7VD5GvhQjYILnIqG1lXlOPf0A1MfahCtbyIjAf2IK+3mywxX1qoSiv05UsMAc8p4toup1bFtjog7cv9unPJECnrgLLfi+4C7zOffxk/zTQ/yYwaPkzVxLmS5pylzHGYwiJiwwbDC5+VbuCIhjS+uoiSJcellDUpHTJRH9gLdOokf214h3PR1193IsTTWb//tenrmhFHkt9xrxIpO6KQID5svnUJTojcqIDpnV8U+P9pXNqkOSx6p5uXQsn1KXNok9hvUzJL3K1psyMqG61vOGKULMWFdZ92tYm/oetT61JsVEvPqswSVVcIJWbYJWMntLnhYaqyO2z8hW2Sb5mv+cA639Vhzs9GB8AAA==
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
