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
    content: H4sIAAAAAAACA5Va+3PTSBL+3X/FIBwceyMpDsvennPOLQcsSx3LUjyuri4BlyKNbVVkSWikJCbkf7+vex6WHGcfyxa259Hd04+ve3p4+CA8T/NQLXsPe0rWwpdNr6fSWk4HA/6cXcpKpUVOvy/keqaW0dGTH+hXUlzlWRElin70yqpYVNFqmuaqjrIsAMVoEaXYVy9TJeJitYryRPDYoBcliUym4WVUhVl6Hi4KpdIy8c3mkKeJXZXmi2ko6ziMyjo0A8quDxbloqeKpoql2qwyA0GWqjpI3Fr6CZFkXs+KssaJzJZEzqMmq50MSlaXKfb34qxRtaxmqogvZD0NqyZ3ixIaqwKa6jXzqxlU15TTsFEVVBlV0i4MMRnyJClkXmSJrKAukVTrGejR13gZ5QvIfwi9R+v9obgRJU5Zz8VgT03EnjrLB8LrG/16+DryjsVtDxotMyiTd2AnT4hvQslEDFT48vmHf7/xz/ZPD/2/fzob+qdP/f9F/lf88j+d3fx4cHZrl4z9IAjCxUCcPDoiwldRpYlaDsKjISh+IgzveZRmW0t4Rl6ntRjTilWqGiXvrDmGeFL4/lJmpV3PTJeRsovZT/xLLB974gT2uQzzJsvE0ckjTTqq46VUW5rSWhqTBhaVLIX/5foFBo5Y3lRZN+ZdhoJeP2ANfXcWdD8HZt9Krs5lxdu0TeM6E3pQgckuAXtwm5J29ISzbn9/33wV34nxcIgpbbMb4wqT766KJkvELWSiyWU6r/F5KnxSnFnkiU/i2zf8/snrgQ/E40jR0vGp1Zfrn6Ff7Qxen6dZBfxtZrR8Kh4g0t28pkqOQ8xU+Lk/FmFYdglUsqUKy9k43TdS6kWSVsIv6Uw8txeObj3x6NEdI2HHyUmLNOtsFV3I2VVRXcx0lBj90QiUt7qo5QrHS0hxdRWVYlCthF/NQY6WeAPx4r+vPrhJ7YgD8cvHt+LVmw/iw4t3v7I1VkUi/vbkid1GWiQ1GuAxqkzKi4X/pZHVGqrERN0YXzlqWdv5mRh8fs9rJiIYCUepzx7UAyLNFrK2x4kAqQliXYgmr9NM6wYj/f3nL/716umb2c/vfnvz4cWb59O8yGmqiuI6vZTi9bPZ09evp88ECPoLQuovkK4QzyHrZPKbRrTJZOr78wLw58dFTopkX2HPHB6LpABfaCFSUvQNZwjMg0KMvGfsgXlRC2KQAdy8Ec458ugrlp6vRYTZpawgdwGMVN5oaHaTq0KpfD5P+ItaHBq3IjencQCIgGwC+5m2KOasaYExHMoTx8dOEh6/ipRgFVRNSVRHQ/EHSuJtPp89XTQVkCYiEeqqkS3qwzseaXThaQisgNdVLsZ2i1RR3LtzwgwO9uOhOSQBovBwCkSGOG/Umk/6+FCs0ryppQLRJhd9zn4iiyDxxFnAY9oqk/Cmx/zdeAkwQ38DZDxmyEiKXJLLInSMQxn3sm6nzc3xaGeaMgE/q4bjnTvgqVjAvPVJ4ignN7BrCLjjoqpkXMN8UX0gCKM3R+I4ygCPs/P1DCnPCJfOBZA/x0Hueq+v0lVDmnBMsK8dYPBXeIp2zjv2AlVC+ujqQgwAVtOp8N7J1aVnU4LoH4nbAfbKTEl9Ltgjj1bETqRlHZ1nUvklJQWgNTbksp6nGQzTGqSIAVK28UH0mQi0KeNloX8da7uARwqZygh7AcTIwvjjCwesSMpBMAoNKYoGOjFgtbhEVqCoKKP4IqIU8ehAqIKGgKhVA0kFagoOTCq4QC6qeUMur2txXhR1WA4YymxNpnNpU2XCn6v3r6FuODXg7AlBhsa+sH8zfvhwFN4SzN9o0J34far5bkNOpN+6zmBpi12rTQ6fqWZlMozX39e1IobEPwg+h56YUkoWwkfK0TmlLECiqLp1TyLPxalKF7lM/PP1dE99QhkU7ikRuizvMWsW3WT2vQDphiF3jrJuOUOxaNzQCd4uG20y+OH7761CWtMUk+Y4u2YxtqmFW5piodorCQ5Id2Qs7CDI43JYxRWc8JjmluQJqdokDg4mfQbrEOYgrRTLIlFJq8Iyquo0ykjkjT53Sn1iBtsVMm2zscH+zrcAXwOJx/497RsV+2Rnrkycy0fE3YgnWrnpC+emtJpMXtTxZPKeOb4Gv+kuGXYtfgvCauq7KcqxcjIhGmraVoAnzgyy26XPIpR3Zg3Tfvr2w2TykYEQPKqqqPxfi0ROo3ztpt8D0s6La6zDDWBaIah4Kv7SpBXxRfHWkC0o58g2S979UtaTydMsK64+5lFDwFWncUQoPo8AQR1SvOxVriQCVL6zJktBWq9l1SMTgcWtVXELxtuu1vF+8lh4VNsLrtJ6KSI4PjydAgplSiXvczsh9uPEVkZUuGnOLnxIruGWBJYnAhc5eINgcHTrNX/o5XVUnWPMeBERhLdebhjxL1g0vtAw6Q6i05AJMUd5IlJOwyw85HiZN29ftt2cUsD7X54idN9//PV962sQqZhjoHXktoJDDgfPOT8LhstMsZIUmM7hfHNRvQc6eKzLdcfwVrXZzs47bN/aaE3yZ41+72GNXQJ8BouvbDC2ggX5uxipkXmf0jIucIwd+o4F0EeOZuW7DD1Ght5x7KG3ddgxJJTaxssIRR65gPYGMIZ9N3t/x9OQw5ENd9z+lnVdqn9OwjDQVz7cq8v1bF4Vq+5FpI2RLB2KG00UhPRKr1WxdNTKXqNLSVuO8M2ucluNZ7WLSSqzpXZuU3TAbS0nQ8OWTv7K5LEuNXvJYWWmroTVk9N2DDBfZ9yWyLbiREreunDP9pQ/xl8Bplpp2XgQ+4Epx3mPH1XxEm4bkzMO24m6kpmMdK+A7m/a6aa20+JyT3+/YS34q6GP6qm51gWmuSAbvVBZQTYQ21bseAlZQbgq4VjrBrQecOiYJNYy5l9g421HTYebmSNsbSv7zhZjLPyG+vLCVzi4D38CA//6azl38ba1U/jPWkaX2b2Cu5LYADaj3o7D7FMphnpbr/KGG+zbFNadSkX3JoRT6T1640uhMbFLFBMX1orBy+runsUO2uxi8IRTlY2tR2zHQnio7HHjPSLBXMg8p6jx+o8967lHQS6vaMkKoD53A9xEMpeuWbdgxVpwu79ApBzgUWRul2Zu7mRrr63IdpDVhRKwXxdOmi7hVZZST7PJ09rWiWqNK8iKGlW0yecpikPuwrFDZXIhkToHNsqAm+l8/dNosBmqsEBWnaEoV1d6yI7gpq2aLDA9U9x1rpak6koC9wBvxFnM2pBpeiY/Cy/s06wnQmolhEpm8zBeVEVTdlCUOo+Eha5mplun4rqG4JBI4Eo7x70NKxN1QNOTlgKQPQa8anAHgPkC52kpNhBJ7o1zXEfVQtERfGiJ4G1Dktyl5xIFjmvVTjXjtBuYoY0LpEaTRNgXSXZdbNEmLrbmKQwSCL9el4ALiBDDB/xYHPnbnRtDwRyDm9i23WydpS5W2ZCCj6pJWm9SS9f7dc4gCXZ0rtukPEfFdVGY7eiv8DBr7lCifgy7+45FdIlE3U962Is6S4beVnvG4NKpDucHU+ujWijqFs4FH5MeHLQ1E/NpPgKVwYmDJBwf+vb01Eq6n6q7kHWMoIOpO6ajqTumw6k7Zl8fgsR2bFw8Jz4+G0V9ZwjDknn3i2b31KuSfZTaYgjLWoqto20cO4nkCokW+RhlS2dG5tQvAQncYGStI6A9X0lYqXIT94jURiocbe3bbZjTcR5pxEBRZzfqWra2HKi6H2z4+j7VSjIZcGmGmo8jmfstKRDms60dirlPLe1k09HupIfuMlfCcN2ondnmNxPpJqvtm5WzYi5Mg0M7m6NstgmtF+DfnQJDQB6Xzk26HXOi5dy3ARket0nOitWtnbr0CVQg6Nd2+tVjkBx303Yuaffd2HBYsjNjDbslhFHEDd0DNusn/q19U6gB9x4dkar2FsVd19caha6TqJttmVmXyXQtlS00NBvXrWzZUGwZ0KH3xnQb5d1X/9m3ky1PcTVWp0GozeT2dt8SlsWV+UAqwEVkOujf/EfTvHXvV+YFzw9GYTjQR6Tenq4Yud09j2Jn8xJJPr8QTBo25HJl+1WqdWkfT0T7ZuHIUce0yHV3ahWhVM8lX6RJI/19nb5LamNsuDlJP/OT2WgizvZPP09++jQ6G0L2s3E4cK8kly/E4PN+VvS/Xcp6ORzcbZSCxZAtk+SK3lPpvcDWM+ZlKvwsRmenmD/7FB7oH6GizxBjQXgs+AfNB/CB0VSMTs+8wSeSij6dWKV3f9bcunVrCIZU8prLpxkDjZOrgkNMEbYbkbnkkvkQ+WhFz9/dST2oW/l6+kZ/mZiME7BB8iijzg/zmnoa21QTLwWMcSXPbb0V9PVmgy3utZKivE5XskBafUJvOdTgXhYKsOsdRof03ziAU1eBZb8X3AZe50lrfHgW6P9RQbX8mYtx8xitXD/TeAzBdJHhjs73R9W+hBAMaX11EaRLD7cQg/YtMpPfsZbpdZD9teIdzwddfdyJE03m8O4Dble0Io+lPmNeJFI3FkQkzD8OOHB51oisM1b7+Kbe/FPn1CDJY9Ud3bouSKQubH48oIKb/IJLCUXvAlbLG66AGiqOhfEWE//7rZovKTbqxXcVJqmKC1BZB6tkeEAvdA1dxLbPyq9AJomb/Z4DrP8DpUQnt1siAAA=
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
