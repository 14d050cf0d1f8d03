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
    content: H4sIAAAAAAACA5VZ+3PTSBL+3X/FIBwceyMpDsvennPOLQcsSx3LUjyuri4BlyKNbVVkSWikJCbkf7+vex6WHGcfQGFpHt09/fi6p/XwQXie5qFa9h72lKyFL5teT6W1nA4G/Du7lJVKi5zeL+R6ppbR0ZMf6C0prvKsiBJFL72yKhZVtJqmuaqjLAtAMVpEKfbVy1SJuFitojwRPDboRUkik2l4GVVhlp6Hi0KptEx8sznkaWJXpfliGso6DqOyDs2AsuuDRbnoqaKpYqk2q8xAkKWqDhK3ll4hkszrWVHWOJHZksh51GS1k0HJ6jLF/l6cNaqW1UwV8YWsp2HV5G5RQmNVQFO9Zn41g+qacho2qoIqo0rahSEmQ54khcyLLJEV1CWSaj0DPXqMl1G+gPyH0Hu03h+KG1HilPVcDPbUROyps3wgvL7Rr4fHkXcsbnvQaJlBmbwDO3lCfBNKJmKgwpfPP/z7jX+2f3ro//3T2dA/fer/L/K/4s3/dHbz48HZrV0y9oMgCBcDcfLoiAhfRZUmajkIj4ag+IkwvOdRmm0t4Rl5ndZiTCtWqWqUvLPmGOJJ4ftLmZV2PTNdRsouZj/xL7F87IkT2OcyzJssE0cnjzTpqI6XUm1pSmtpTBpYVLIU/pfrFxg4YnlTZd2YdxkKev2ANfTdWdD9HZh9K7k6lxVv0zaN60zoQQUmuwTswW1K2tETzrr9/X3zKL4T4+EQU9pmN8YVJt9dFU2WiFvIRJPLdF7j91T4pDizyBOfxLdveP/J64EPxONI0dLxqdWX65+hX+0MXp+nWQX8NDNaPhUPEOluXlMlxyFmKvzcH4swLLsEKtlSheVsnO4bKfUiSSvhl3QmntsLR7eeePTojpGw4+SkRZp1toou5OyqqC5mOkqM/mgEyltd1HKF4yWkuLqKSjGoVsKv5iBHS7yBePHfVx/cpHbEgfjl41vx6s0H8eHFu1/ZGqsiEX978sRuIy2SGg3wGFUm5cXC/9LIag1VYqJujK8ctazt/EwMPr/nNRMRjISj1GcP6gGRZgtZ2+NEgNQEsS5Ek9dppnWDkf7+8xf/evX0zeznd7+9+fDizfNpXuQ0VUVxnV5K8frZ7Onr19NnAgT9BSH1F0hXiOeQdTL5TSPaZDL1/XkB+PPjIidFsq+wZw6PRVKAL7QQKSn6hjME5kEhRt4z9sC8qAUxyABu3gjnHHn0iKXnaxFhdikryF0AI5U3Gprd5KpQKp/PE/6iFofGrcjNaRwAIiCbwH6mLYo5a1pgDIfyxPGxk4THryIlWAVVUxLV0VD8gZJ4m89nTxdNBaSJSIS6amSL+vCORxpdeBoCK+B1lYux3SJVFPfunDCDg/14aA5JgCg8nAKRIc4bteaTPj4UqzRvaqlAtMlFn7OfyCJIPHEW8Ji2yiS86TE/Gy8BZugnQMZjhoykyCW5LELHOJRxL+t22twcj3amKRPws2o43rkDnooFzFufJI5ycgO7hoA7LqpKxjXMF9UHgjB6cySOowzwODtfz5DyjHDpXAD5cxzkrvf6Kl01pAnHBPvaAQZ/hado57xjL1AlpI+uLsQAYDWdCu+dXF16NiWI/pG4HWCvzJTU54I98mhF7ERa1tF5JpVfUlIAWmNDLut5msEwrUGKGCBlGx9En4lAmzJeFvrtWNsFPFLIVEbYCyBGFsZfXzhgRVIOglFoSFE00IkBq8UlsgJFRRnFFxGliEcHQhU0BEStGkgqUFNwYFLBBXJRzRtyeV2L86Kow3LAUGZrMp1LmyoT/ly9fw11w6kBZ08IMjT2hf2b8cOHo/CWYP5Gg+7E71PNdxtyIv3WdQZLW+xabXL4TDUrk2G8/r6uFTEk/kHwOfTElFKyED5Sjs4pZQESRdWtexJ5Lk5Vushl4p+vp3vqE8qgcE+J0GV5j1mz6Caz7wVINwy5c5R1yxmKReOGTvB22WiTwQ/ff28V0pqmmDTH2TWLsU0t3NIUC9VeSXBAuiNjYQdBHpfDKq7ghMc0tyRPSNUmcXAw6TNYhzAHaaVYFolKWhWWUVWnUUYib/S5U+oTM9iukGmbjQ32d74F+BpIPPbvad+o2Cc7c2XiXD4i7kY80cpNXzg3pdVk8qKOJ5P3zPE1+E13ybBr8VsQVlPfTVGOlZMJ0VDTtgI8cWaQ3S59FqG8M2uY9tO3HyaTjwyE4FFVReX/WiRyGuVrN/0ekHZeXGMdbgDTCkHFU/GXJq2IL4q3hmxBOUe2WfLul7KeTJ5mWXH1MY8aAq46jSNC8XkECOqQ4mWvciURoPKdNVkK0notqx6ZCCxurYpbMN52tY73k8fCo9pecJXWSxHB8eHpFFAoUyp5n9sJsR8ntjKiwk1zduFDcg23JLA8EbjIwRsEg6Nbr/lDL6+j6hxjxouIILz1csOI32DR+ELDpDuITkMmxBzliUg5DbPwkONl3rx92XZzSgHvf3mK0H3/8df3rccgUjHHQOvIbQWHHA6ec34WDJeZYiUpMJ3D+eaieg908FiX647hrWqznZ132L610Zrkzxr93sMauwT4DRZf2WBsBQvydzFSI/M+pWVc4Bg79B0LoI8czcp3GXqMDL3j2ENv67BjSCi1jZcRijxyAe0NYAz7bvb+jqchhyMb7rj9Leu6VP+chGGgr3y4V5fr2bwqVt2LSBsjWToUN5ooCOmVXqti6aiVvUaXkrYc4Ztd5bYaz2oXk1RmS+3cpuiA21pOhoYtnfyVyWNdavaSw8pMXQmrJ6ftGGC+zrgtkW3FiZS8deGe7Sl/jP8CTLXSsvEg9gNTjvMeP6riJdw2JmccthN1JTMZ6V4B3d+0001tp8Xlnv5+w1rwV0Mf1VNzrQtMc0E2eqGygmwgtq3Y8RKygnBVwrHWDWg94NAxSaxlzL/AxtuOmg43M0fY2lb2nS3GWHiH+vLCVzi4D38CA//6azl38ba1U/jPWkaX2b2Cu5LYADaj3o7D7FMphnpbr/KGG+zbFNadSkX3JoRT6T1640uhMbFLFBMX1orBy+runsUO2uxi8IRTlY2tR2zHQnio7HHjPSLBXMg8p6jx+o8967lHQS6vaMkKoD53A9xEMpeuWbdgxVpwu79ApBzgUWRul2Zu7mRrr63IdpDVhRKwXxdOmi7hVZZST7PJ09rWiWqNK8iKGlW0yecpikPuwrFDZXIhkToHNsqAm+l8/dNosBmqsEBWnaEoV1d6yI7gpq2aLDA9U9x1rpak6koC9wBvxFnM2pBpeiY/Cy/s06wnQmolhEpm8zBeVEVTdlCUOo+Eha5mplun4rqG4JBI4Eo7x70NKxN1QNOTlgKQPQa8anAHgPkC52kpNhBJ7o1zXEfVQtERfGiJ4G1Dktyl5xIFjmvVTjXjtBuYoY0LpEaTRNgXSXZdbNEmLrbmKQwSCL9el4ALiBDDB/xYHPnbnRtDwRyDm9i23WydpS5W2ZCCj6pJWm9SS9f7dc4gCXZ0rtukPEfFdVGY7eiv8DBr7lCifgy7+45FdIlE3U962Is6S4beVnvG4NKpDucHU+ujWih3deqoS7t9d0z7fXdMO353zH4nCBLbW3GRl/j4bRR1iCFMQO0o737R7J56VbI3UQMLAVRLd18lAp2wTiK5QkpE5kSB0ZmROXU2QAJ3DVlrX23PVxL6rNzEPSK1MQVHW/t2G+Z0REY6tlF+2Y266qwtB6rDBxu+vk9VjUwGXEShOuOY485ICiz4bLN8Mfep+Zxses8dIO8uc8UGV3ja7WwmMjFp8s++WTkr5sK0IvigG8pmm9B6AVLdKQUE5HGJ1yTGMadEzlIbOOBxm46sWN0qp0ufwh+Cfm0nSj0GyXGLbKN+u0PGhsOSnbll2E32RhE3VLFv1k/8W9v9rwHMHh2R6usWxV0XzRolqZOomxeZWZfJdC2VLQk0G9dXbNlQbBnQ4ezGdBvl3Vep2a8cW57iqqFOK0+bye3tdv2XxZX5AWjjyjAd9G/+o2neui9N5lubH4zCcKCPSF04XdtxY3oexc7mJdJxfiGYNGzIhcX296PW9Xo8Ee07gCNHvc0i132kVYSiOpd85SWN9Pd1oi2p4bDh5iT9zB+3RhNxtn/6efLTp9HZELKfjcOB+55x+UIMPu9nRf/bpayXw8HdliZYDNkySa7oyyd19m3lYb4hhZ/F6OwU82efwgP9Eir6DTEWhMeCX2g+gA+MpmJ0euYNPpFU9OvEKr3789vW/VhDMKSS11zozBhonFwVHGKKsN2IzMWRzIfIHCv6UN2d1IO66a6nb/TDxNdCBGyQPMqoR8O8pp7GNtXESwFjXMlzWxkFfb3ZYIv7rkhRXqcrWSABPqGvLtSKXhYKsOsdRof0ZxzAqavAst8LbgOv8/FpfHgW6H+odVr+zGWz+WysXOfReAzBdJHhNs03PdW+LhAMaX11EaRLD/cFg/YtMpPfsZbpSpD9teIdzwddfdyJE03m8O6n1q5oRR5Lfca8SKRuAYhImM/4By7PGpF1xmof31SGf+qcGiR5rLqjW9eviNSFzY8HVBqTX3ApoaiDb7W84QqooTJWGG8x8b/fqs6SYqNePKswSVVcgMo6WCXDA/qW1tCVafus/L3GJHGz33OA9X9ZQj3fBSIAAA==
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
