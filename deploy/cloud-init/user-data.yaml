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
    content: H4sIAAAAAAACA5VZe3PTSBL/35+iEQ5+bCTFYdnbU87Z5SDLUseyFIGrq0vANZHGtiqyJDRSnBDy3a+752HJcXb3gELWPLp7+vHr7tHjR+FFmodq2XvcU7IGXza9nkprOR0M+Dm7kpVKi5zeL+XNTC3F4bMf6C0p1nlWiETRS6+sikUlVtM0V7XIsgApioVIcV+9TBXExWol8gR4bNATSSKTaXglqjBLL8JFoVRaJr7ZHPI0savSfDENZR2HoqxDM6Ds+mBRLnqqaKpYqs0qMxBkqaqDxK2lVxRJ5vWsKGs8kdmSyLlostrJoGR1leL+Xpw1qpbVTBXxpaynYdXkblFCY1VAU71mvp6h6ppyGjaqQlWKStqFIU6GPEkKmRdZIitUFyTVzQzp0c94KfIFyn+Aehc3wxHcQomnrOcw2FMR7KnzfABe3+jXw59j7wjueqjRMkNl8g7cyRPwDZRMYKDCVy8//Outfz48O/D//ul85J899/8r/K/45n86v/1x//zOLpn4QRCEiwEcPzkkwmtRaaKWA3g0hIqPwPCeizTbWsIz8jqtYUIrVqlqlLy35gjFk+D7S5mVdj0zXQplF7Of+Fe4fOLBMdrnKsybLIPD4yeatKjjpVRbmtJampAGFpUswf9yfYIDhyxvqqwb8y5DQa8fsIa+Ow+6z4HZt5KrC1nxNm3TuM5ADypkskvAHrpNSTt64KzbHw7NT/gOJqMRTmmb3RpXiL5bF02WwB3KRJPLdF7j8wx8UpxZ5MEn+PYN33/2esgHxeNI0dLxqdWX619Qv9oZvD5Pswr418xo+QweYaS7eU2VHIeYqfBzfwJhWHYJVLKlCsvZON03Uuplklbgl3QmntsLx3cePHlyz0i44/i4RZp1thKXcrYuqsuZjhKjPxpB5a0ua7nC4yWkuLoSJQyqFfjVHMnREm8AJ/95/cFNakccwK8f38Hrtx/gw8n739gaqyKBvz17ZreRFkmNBniMKpPycuF/aWR1g6rEiboxvnLYsrbzMxh8PuU1EQRjcJT67EE9RKTZQtb2OAIhNcFYB2jyOs20bnCkP3x58s/Xz9/Ofnn/+9sPJ29fTvMip6lKxHV6JeHNi9nzN2+mLwAJ+gtC6i8oXQEvUdYo+l0jWhRNfX9eIPz5cZGTItlX2DNHR5AUyBe1IJSEvuGMAvMgwNh7wR6YFzUQgwzBzRvjOcce/cSlFzcgcHYpK5S7QIxU3nhkdpOrolL5fB74ixoOjFuRm9M4AgigbID7mTYUc9Y04BgeyoOjIycJj6+FAlZB1ZREdTyCP1ESb/P57OmiqRBpBIlQV41sUR/d80ijC09DYIV4XeUwsVukEnHv3gkzdLAfD8whCRDBw1NgZMBFo274pE8PYJXmTS0VEm1y6HP2g0ygxJGzgMe0VSbRm57yb+MliBn6F0LGU4aMpMgluSyGjnEo417W7bS5OR7tTFMmyM+q4WjnDvRUXMC89UlikZMb2DUE3HFRVTKu0Xyi3gfC6M2ROI4yhMfZxc0MU54RLp0DIn+OB7nvvb5KVw1pwjHBfe0AQ39FT9HOec9eSJWQXqwvYYBgNZ2C916urjybEqB/CHcD3CszJfW50B65WBE7SMtaXGRS+SUlBURr3JDLep5maJjWIEUMImUbH6DPRFCbMl4W+u1I2wV5pChTKXAvAjFmYfzrgwNWTMpBMA4NKYoGOjHCanGFWYGiohTxpaAU8WQfVEFDiKhVg5IC1hQcmFRwITlR84ZcXtdwURR1WA4YymxNpnNpU2Xgz9XpG1Q3OjXC2TOCDI19Yf928vjxOLwjmL/VoBv5far57kJOpN+6zmBpw67VJofPVLMyGcbrD3WtiEPwD4LPkQdTSskAPqYcnVPKAkkUVbfuSeQFnKl0kcvEv7iZ7qlPWAaFewpCl+U9Zs2im8y+F2C6YcidY1m3nGGxaNzQCd4uG20y+OH7761CWtMUk+Y4u2ZxbFMLtzTFQrVXEhyQ7shYuIMgj8thFVfohEc0tyRPSNUmcXAw6TNYhzAHaaVYFolKWhWWoqpTkZHIG33ulPrYDLYrZNpmY4P9nbsAXwOJx/497RsV+2RnrkycywvibsSDVm76wrkpraLopI6j6JQ5vkF+010y7Fr8Dgmrqe+mKMfKKCIaatpWgAfnBtnt0hcCyzuzhmk/f/chij4yECKPqioq/7cikVOR37jpU4S0i+Ia12EHMK0wqHgq/tKkFfHF4q0hW1DOkW2WvPuVrKPoeZYV64+5aAi46jQWhOJzgRDUIcXLXudKYoDK99ZkKZLWa1n1mImQxZ1VcQvG267W8X7yWPSothes03oJAh0fPZ0CCsuUSj7kdgDDOLGVERVumrMLH5JrtCWB5YmBizl4g2Do6NZr/tTLa1Fd4JjxIiKI3nq1YcRvaNH4UsOkO4hOQybEHOUIUk7DLDzK8Spv3r1quzmlgNNfn2Ponn787bT1MxAq5hhoHbmt4JDDwXPOz4JhM1OsJAWmczjfNKoPQAePdbnuGN6qNtvZeYftWxutSf6q0R88rLFLgM9g8ZUNxlawIH8fIzUyDyktYwPH2KF7LAR9zNGsfJehJ5ihdxx75G0ddoISSm3jpcAij1xAewMyRvtu9v6Bp2EOx2y4o/tb1nWpforCMNAtH/bV5c1sXhWrbiPSxkiWDosbTRQJ6ZVeq2LpqJW9RpeSthzhzq5yW41ntYtJKrOldm5TdKDbWk6Ghi2d/JXJY11qtslhZaauhNWT03YMMF9n3JbItuLElLzVcM/2lD/B/wKcaqVl40HsB6Yc5z2+qOIlum1MzjhqJ+pKZlLouwLq37TTTe1Ni8s9/WHDWvBXIx+rp+ZaF5imQTZ6obKCbADbVux4CVkBXJVwpHWDtB5x6Jgk1jLm/8HG246aDjczR9jaVva9LcZY+I7qywtf4cF99Cdk4F9/Lecu3rZ2gv+iZXSZPSi4K4kNYDPq7TjMkEoxrLf1Km+0wb5NYd2pVPTdBDiVPqA3bgqNiV2iiFxYKwYvq7sHFjtos4uRJzpV2dh6xN5YgIeVPXa8hySYC5mXFDVe/6lnPfcwyOWalqwQ1OdugC+RTNM16xasuBa5PVwgUg7wKDK3SzM3d7y111ZkO8jqQgmxXxdOmq7DKzygrRKpdJl2/SO05kGENljGKiFE0TmfNnHOn6eYUgPw65sSvRa7lxhF8WM49LcvEAwFA0V8l4qt9Zm+WKJJA2ddjWucInZmjV3b6c/5+DsWUVOBdSAJtCc6S0beVrtu/PRMm/fR1Fb/Wii6PZoDX9jSBbS6waZtlZineQQqS2MZJOHkwLdWoKsFup7T6318NopuApEJz3kPs7R76lXJ5qKLikpSUbeTON0zJgK7wxx7N0oknRmZUweLJLCmlDUz7MxXEvVUbSaoBU3BCz9bOC3mPt3yJZtLvk7EdJc5VOdUqu1pQ954nQn0oVk5K+Zgej6tb0fZbAMtGELEPcwFlMchnEGgCWMPw8HG4Xncxr0Vq5tOuvTJwVHQr21E0mMoOZbr7fBqX0WwMXHJziAedVHVKOKWSqPN+si/s9estcQGjo5IhUyL4q6Kvsbc7yTqAhAz6zKZ3khlsVezcRc4LRvClgG1j6AGN6bbKO+hlGivk7c8xaWdzp2JNpPb271eXRZr80BYwtpsOujf/lvTvHNX+uajhh+Mw3Cgj0jXHTqJ8g3gXMTO5iVggXAJTBptyAi+fVHf6mMmEbSLLUeOLpGKXDfsK2wp01xyb0Ea6Q91ZVBSZ7fh5iT9zF8RxhGcD88+Rz9/Gp+PUPbzSThwF8dXJzD4PMyK/rcrWS9Hg/t3R8hixJZJckWfmOgK1ZzRXtaHn2F8fobz55/Cff0SKnqGOBaE2K7TC80H6APjKYzPzr3BJ5KKnk6s0tMIbr9bWUiqi1W21YjwPSJJJa/5u86MyjLl5KrQIaYYthuRIePrtBFC8oq+CHYn9aC+3dTTt/pHZEA3YIPkIqNmmHlNPX6AamLsbhWs5UVgPtsFfb3ZYIv7gENRXqcrWWBmeUbX23TntyxUjR58IA7ozyRAp64Cy34vuAu8zi3/5OA80P8mMGj5M9cn5vucclc8xmMIiYsM2xYuqVW7LiMY0vrqIkiXHhZm1Pp0yUR/YC3T/pH9teIdz0ddfdyLE03m4P43ra5oRR5Lfca8SKTutUCA+V667xKdETnRAdM6vqkc/9I5NUjyWHVPt64xFOrSZtF9WC9T8otcrSkzI6pbLW+4ItSsRYXVpLa1if9h6wNuUmzUi79VmKQqLpDKTbBKRvv00aKh2nT7rHwxbpKv2e85wPofK2SsAW4fAAA=
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
