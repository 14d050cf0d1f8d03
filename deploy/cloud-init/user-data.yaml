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
    content: H4sIAAAAAAACA5VZe3PTSBL/35+iEQ5+bCTFYdnbU87scsCy1LEsReDq6vJwTaSxrYosCY2UxIR89+vueVhynN09oJA1j+6efvy6p/X4UXiR5qFa9h73lKzBl02vp9JaTgcDfs6uZKXSIqf3S7meqaU4fPYDvSXFdZ4VIlH00iurYlGJ1TTNVS2yLECKYiFS3FcvUwVxsVqJPAEeG/REkshkGl6JKszSi3BRKJWWiW82hzxN7Ko0X0xDWcehKOvQDCi7PliUi54qmiqWarPKDARZquogcWvpFUWSeT0ryhpPZLYkci6arHYyKFldpbi/F2eNqmU1U0V8KetpWDW5W5TQWBXQVK+ZX89QdU05DRtVoSpFJe3CECdDniSFzIsskRWqC5JqPUN69DNeinyB8h+g3sV6OIJbKPGU9RwGeyqCPXWaD8DrG/16+HPsHcFdDzVaZqhM3oE7eQK+gZIJDFT45tWnf733T4cnB/7fz05H/skL/7/C/4pv/tnp7Y/7p3d2ycQPgiBcDOD5k0MifC0qTdRyAI+GUPERGN5zkWZbS3hG3qQ1TGjFKlWNkvfWHKF4Enx/KbPSrmemS6HsYvYT/wqXTzx4jva5CvMmy+Dw+RNNWtTxUqotTWktTUgDi0qW4H+5eY0Dhyxvqqwb8y5DQa8fsIa+Ow26z4HZt5KrC1nxNm3TuM5ADypkskvAHrpNSTt64KzbHw7NT/gOJqMRTmmb3RpXiL67LposgTuUiSaX6bzG5wn4pDizyIMz+PYN33/2esgHxeNI0dLxqdWXm19Qv9oZvD5Pswr418xo+QQeYaS7eU2VHIeYqfC8P4EwLLsEKtlSheVsnO4bKfUySSvwSzoTz+2F4zsPnjy5ZyTc8fx5izTrbCUu5ey6qC5nOkqM/mgElbe6rOUKj5eQ4upKlDCoVuBXcyRHS7wBvP7P209uUjviAH79/AHevv8En15//I2tsSoS+NuzZ3YbaZHUaIDHqDIpLxf+l0ZWa1QlTtSN8ZXDlrWdn8Hg/JjXRBCMwVHqswf1EJFmC1nb4wiE1ARjHaDJ6zTTusGR/vDV63++ffF+9svH399/ev3+1TQvcpqqRFynVxLevZy9ePdu+hKQoL8gpP6C0hXwCmWNot81okXR1PfnBcKfHxc5KZJ9hT1zdARJgXxRC0JJ6BvOKDAPAoy9l+yBeVEDMcgQ3LwxnnPs0U9cerEGgbNLWaHcBWKk8sYjs5tcFZXK5/PAX9RwYNyK3JzGEUAAZQPcz7ShmLOmAcfwUB4cHTlJePxaKGAVVE1JVMcj+BMl8Tafz54umgqRRpAIddXIFvXRPY80uvA0BFaI11UOE7tFKhH37p0wQwf78cAckgARPDwFRgZcNGrNJ316AKs0b2qpkGiTQ5+zH2QCJY6cBTymrTKJ3vSUfxsvQczQvxAynjJkJEUuyWUxdIxDGfeybqfNzfFoZ5oyQX5WDUc7d6Cn4gLmrU8Si5zcwK4h4I6LqpJxjeYT9T4QRm+OxHGUITzOLtYzTHlGuHQOiPw5HuS+9/oqXTWkCccE97UDDP0VPUU75z17IVVCenF9CQMEq+kUvI9ydeXZlAD9Q7gb4F6ZKanPhfbIxYrYQVrW4iKTyi8pKSBa44Zc1vM0Q8O0BiliECnb+AB9JoLalPGy0G9H2i7II0WZSoF7EYgxC+NfHxywYlIOgnFoSFE00IkRVosrzAoUFaWILwWliCf7oAoaQkStGpQUsKbgwKSCC8mJmjfk8qaGi6Kow3LAUGZrMp1LmyoDf66O36G60akRzp4RZGjsC/u3k8ePx+EdwfytBt3I71PNdxdyIv3WdQZLG3atNjl8ppqVyTBef6hrRRyCfxB8jjyYUkoG8DHl6JxSFkiiqLp1TyIv4ESli1wm/sV6uqfOsAwK9xSELst7zJpFN5l9L8B0w5A7x7JuOcNi0bihE7xdNtpk8MP331uFtKYpJs1xds3i2KYWbmmKhWqvJDgg3ZGxcAdBHpfDKq7QCY9obkmekKpN4uBg0mewDmEO0kqxLBKVtCosRVWnIiORN/rcKfVzM9iukGmbjQ32d74F+BpIPPbvad+o2Cc7c2XiXF4QdyMetHLTF85NaRVFr+s4io6Z4zvkN90lw67FH5CwmvpuinKsjCKioaZtBXhwapDdLn0psLwza5j2iw+fougzAyHyqKqi8n8rEjkV+dpNHyOkXRQ3uA5vANMKg4qn4i9NWhFfLN4asgXlHNlmybvfyDqKXmRZcf05Fw0BV53GglB8LhCCOqR42dtcSQxQ+dGaLEXSei2rHjMRsrizKm7BeNvVOt5PHose1faC67RegkDHR0+ngMIypZIPuR3AME5sZUSFm+bswofkGm1JYHli4GIO3iAYOrr1mj/18lpUFzhmvIgIordebRjxG1o0vtQw6Q6i05AJMUc5gpTTMAuPcrzJmw9v2m5OKeD41xcYuseffztu/QyEijkGWkduKzjkcPCc87NgeJkpVpIC0zmcby6qD0AHj3W57hjeqjbb2XmH7VsbrUn+qtEfPKyxS4DPYPGVDcZWsCB/HyM1Mg8pLeMFjrFD37EQ9DFHs/Jdhp5ght5x7JG3ddgJSii1jZcCizxyAe0NyBjtu9n7B56GORyz4Y7b37KuS/VTFIaBvvLhvbpcz+ZVsepeRNoYydJhcaOJIiG90mtVLB21stfoUtKWI3yzq9xW41ntYpLKbKmd2xQd6LaWk6FhSyd/ZfJYl5q95LAyU1fC6slpOwaYrzNuS2RbcWJK3rpwz/aUP8H/ApxqpWXjQewHphznPb6o4iW6bUzOOGon6kpmUuheAd3ftNNNbafF5Z7+sGEt+KuRj9VTc6MLTHNBNnqhsoJsANtW7HgJWQFclXCkdYO0HnHomCTWMub/wcbbjpoONzNH2NpW9r0txlj4jurLC1/hwX30J2Tg33wt5y7etnaC/7JldJk9KLgriQ1gM+rtOMyQSjGst/Uqb7TBvk1h3alUdG8CnEof0BtfCo2JXaKIXFgrBi+ruwcWO2izi5EnOlXZ2HrEdizAw8oeb7yHJJgLmVcUNV7/qWc99zDI5TUtWSGoz90AN5HMpWvWLVhxLXJ7uECkHOBRZG6XZm7u+dZeW5HtIKsLJcR+XThpuoRXWUo9zSZPa93cUWu8gKyoTaURzkYSYmM6X/88HmyGKpmjWTpDIlfXesiO4G1aNVlg+qItjESl2sqUyqVp1ydD6xKYFQx+shkIxXSdQZu4zpinmMYD8Ot1iZGCN6YYj+/HcOhvNy0MBQN/3L/F6/yJbmbRpIHQrpU1NhI7s8au7fQEWOU7FtFFBmtPEmhPdJaMvK0WgYmNE635R1OrQy0UdazmwE1ianprOyXmaR6BylDJQRJODnxreWpnPEzVXQpYG7bvrI3dHdPW7o5pc1PDUUvj47NR1NtEZszZe5i13VOvSnYGar1UksrULdE3LpkIvO/m6HiUGjszMqc7OZLAKlnWzLAzX0m0QuUmHhCpHQ2AN17fbsM56mKDJ4AmqXCwG3W9VFsOVEEONnx9n/KxTAac/rGu4ADlO30KXnhu81Mx96ltmmy6ph0I6i5zaZJrE+2sFkNNSBnkHJqVs2IO5hKtnclRNttA6wUx914SA5THpQwD6RMGc8bXTTTzuAVSK1Y3P3fpU/SioF/bEK/HUHK8/7Txqt3bYcPhkp2oOOqmKaOIW6o1N+sj/872rWuJN2I6IlWGLYq7rkg1FlNOoi6iM7Muk+laKpvMNBvXEWvZELYMqF0UNbgx3UZ5D9UYtj+/5Skuj3eaUNpMbm+3X70srs0DMReL3emgf/tvTfPOfSMxX4n8YByGA31E6h/pqoRbqnMRO5uXgBXXJTBptCGnxO0vH62L4SSCdvXqyFFXrsh1B2SFd/Q0l3xZI430h7rUKumqvOHmJD3nzzLjCE6HJ+fRz2fj0xHKfjoJB64Tf/UaBufDrOh/u5L1cjS434xDFiO2TJIr+mZHPWlzRvv1IzyH8ekJzp+ehfv6JVT0DHEsCI+AX2g+QB8YT2F8cuoNzkgqejqxSq8LtBYR62KVbd3suDFLUskb/lA2Y6BxclXoEFMM243IkHF/coT5ZkWfWLuTelC3i/X0rf4RmYwSsEFykVF3gXlNPY1tqomXgMa4lhc23wd9vdlgi/siRlFepytZYNp8Rt8LqIm6LBTCrncgDujPJECnrgLLfi+4C7zOZ5PJwWmg/01g0PJnLvjMB0/lembGYwimiwzvgXxHUe1Cl2BI66uLIF16WOkatG+Rif7AWuY+TfbXinc8H3X1cS9ONJmD+x8Ju6IVeSz1GfMikfryCgLMB+h9l2eNyDpjtY9vSvG/dE4NkjxW3dOtu2kLdWnz4z5cL1PyCy4VFPWerZY3XBFqML1iea5tbeJ/2PoinhQb9eJvFSapiguksg5WyWifvgI1VOxvn5W/NJgkbvZ7DrD+By48c7W/IAAA
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
