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
    content: H4sIAAAAAAACA5VabXPbNhL+rl+BMHL0UpO0nKZ3J59yzSVpmrk0zSTpzc3ZiQYmIYljimQI0rbi+L/fswuAImW57TWdUMTL7mLx7LMLMA8fhOdJFupV72FPq0r4qu71dFKp2WDAz/mlKnWSZ/R+oTZzvZLHT36gtzi/ytJcxppeekWZL0u5niWZrmSaBpAolzLBvGqVaBHl67XMYsFtg56MYxXPwktZhmlyHi5zrZMi9u3kkLtJXZlky1moqiiURRXaBu3GB8ti2dN5XUZKb0fZhiBNdBXEzVh6hUkqq+Z5UWFFdkqsFrJOq8YGrcrLBPN7UVrrSpVznUcXqpqFZZ01g2JqKwPq6tWLqzlcVxezsNYlXClL5QaG6Ay5kxyyyNNYlXCXiMvNHPLoZ7SS2RL2H8HvcjMciRtRYJXVQgwO9FQc6LNsILy+9a+Hn2PvRNz24NEihTN5BmZyh/gmtIrFQIevXnz811v/bHh65P/t09nIP33m/1f6X/Hmfzq7+evh2a0bMvGDIAiXA/H00TEJvpKlEeo0CI+a4PipsLoXMkl3hnCPuk4qMaER60TXWt0ZcwLzlPD9lUoLN56VrqR2gxkn/iWGTzzxFPtzGWZ1morjp4+MaFlFK6V3PGW8NCEPLEtVCP/L9Us0HLO9iXYw5llWghk/YA99dxZ0nwM7b63W56rkaWZPoyoVplFDyT4De4BNQTN6otnd/nBof4rvxGQ0QpfZsxsLhel3V3mdxuIWNlHnKllUeJ4KnxxnB3nik/j2De8/ej3ogXkcKcY6XrX+cv0T/GvA4PW5m13Av+bWy6fiASK96TdSCTikTIef+xMRhkVXQKlarnCaLei+kVMv4qQUfkFr4r6DcHzriUeP7mwSZjx92hLNPlvLCzW/ysuLuYkS6z9qgfPWF5VaY3kxOa4qZSEG5Vr45QLiaIg3EC//8/pj02mAOBA///ZOvH77UXx8+f4X3o11Hou/PHnippEXyY2WeKwr4+Ji6X+pVbmBK9FR1RYrx63dbnAmBp8/8JipCMaikdRnBPXASPOlqtxyJCg1RqwLUWdVkhrfoKU/fPHyn6+fvZ3/9P7Xtx9fvn0xy/KMukoZVcmlEm+ez5+9eTN7LiDQXxJTf4F1uXgBW6fTXw2jTacz31/koD8/yjNyJGOFkTk6EXEOvfCC1Er0rWYYzI1CjL3njMAsrwQpSEFu3hjrHHv0E0PPN0Kid6VK2J2DI7U3HtnZBFU4ldfnCX9ZiSMLK4I5tYNABGwTmM+yRb5gTwu0YVGeODlpLOH2K6kFu6CsC5I6Hok/cBJP83ntybIuwTSSTKjKWrWkj+4g0vrCMxRYgq/LTEzcFKVl1LuzwhQA++uRXSQRovCwCkSGOK/1hlf6+Eisk6yulIbQOhN9zn4ilbB42uyAx7J1qoCmx/zbogScYX6BMh4zZcR5pgiyCB0LKAsvBzuz3RyPrqcuYuhzbjjZOwNIxQDWbVYSyYxg4MYQcUd5WaqowvbJ6lAQR2+XxHGUgh7n55s5Up41LlkIMH+GhdxFr6+TdU2eaJRgXjvAgFcgxYDzzn5BKjG9vLoQA5DVbCa892p96bmUIPrH4naAuSrVyqwL+5HJNakTSVHJ81Rpv6CkALbGhExViyTFxrQaKWLAlG1+EH0WAm+qaJWbtxOzL9CRwKZCYi6IGFkYf3zRECuSchCMQyuKooFWDFrNL5EVKCoKGV1IShGPDoXOqQmMWtawVKCm4MCkggviZMUTMnVdifM8r8JiwFTmajKTS+syFf5Cf3gDdwPUoLMnRBmG+8L+zeThw3F4SzR/Y0h36vep5rsNOZF+64LByRb7RtscPtf12mYYrz80tSKaxN+JPkeemFFKFsJHyjE5pcghIi+7dU+szsWpTpaZiv3zzexAf0IZFB5oETZZ3mPVbLrN7AcB0g1T7gJl3WqOYtHCsDG8XTa6ZPDD9987h7S6KSbtcvb1om1bC7c8xUa1RxIdkO9oszCDKI/LYR2VAOEJ9a0ICYneJg4OJrMGBwi7kFaKZZOopNVhIcsqkSmZvPXnXquf2sZ2hUzTXGww3vkU4Bsi8Rjfs751sU/7zJVJA3lJ2q15opWbvnBuSsrp9GUVTacfWOMb6Jvts2Hf4HcQrGd+00U5Vk2nJEPP2g7wxJlldjf0uUR5Z8ew7GfvPk6nvzERQkdZ5qX/Sx6rmcw2TfcHUNp5fo1xOAHMSgQVd0Vf6qQkvSjeatoLyjmqrZJnv1LVdPosTfOr3zJZE3FVSSSJxRcSFNQRxcNeZ1ohQNV7t2UJRJux7HpkIqi4dS5u0Xgbah30E2KBqDYKrpJqJSSAD6RTQKFMKdV9sBNiGMWuMqLCzWhuwofsGu1Y4HQicJGDtwwGoDvU/CHKK1meo82iiAQCrZdbRfyGHY0uDE02CzFpyIZYI3kqEk7DbDzseJXV7161YU4p4MPPzxC6H3775UPrZyB1xDHQWnLbwSGHg9eAnw3DYSZfKwrMBnC+PajeQx3c1tW6p3mn2mxn5z1735rotuTPbvq9i7X7EuAZLL/yhvEuOJK/y5GGmYeUlnGAY+4wZyyQPnI0O7/J0BNk6D3LHnk7i53AQmX2eCVR5BEEDBqgGPu7nfs7SEMORzbcc/pbVVWh/zENw8Ac+XCuLjbzRZmvuweRNkeydShujFAIMiO9VsXScSujxpSSrhzhk13ZTLXIaheTVGYrA25bdAC2TpOV4Uonf23zWFeaO+SwM5OmhDWds3YMsN5mc1smu4oTKXnnwD0/0P4EfwXoaqVliyDGgS3HeY4vy2gF2EYExlE7UZcqVdLcFdD5zYBu5m5amtzTH9bsBX898lE91demwLQHZOsXKitoD8TuLnZQQrsgmirhxPgGsh5w6Ngk1trM/0ONtxs1HW22j7i17ew7U+xm4R3uy3JfY+E+8AQF/vXXYtHE285M4T9vbbpK7zW8KYktYTPr7VnMkEox1NtmlDfact+2sO5UKuZuQjQuvcdvfCi0W9wkimkT1prJy/nunsENtbnB0AlQFbWrR9yNhfBQ2ePEe0yGNSHzgqLG6z/2HHKPg0xd0ZA1SH3RNPAlkj10zbsFK8ZC2/0FIuUAjyJztzRr+p7uzHUV2R6xplAC95vCycglvkoTutOss6RydaLe4AiyposqmuRzF8Uh38IxoFK1VEidAxdl4M1ksflxPNg2lRigyk6TzPSVaXItOGnrOg3snSnOOlcrcnWpwHugN9Is5m3KtHcmPwkv7FOvJ0K6Sgi1ShdhtCzzuuiwKN08Ehc2NTOdOjXXNUSHJAJH2gXObRgZ60PqnrYcgOwx4FGDOwTMBzjPWLGlSII31nEty6WmJfjwEtHbViTBpdckCizXuZ1qxlk3MEMXF0iNNokwFsl2U2zRJC62Fgk2JBB+tSlAFzAhAgb8SBz7uzc3VoJdBl9ij0cUaVQ6UqfNI12omwRB6uwYN7ZzMcK42zOITnMowMmgA9kZMvJ27kksQZyauHowc2AxRtG13ULwTTnd/Bu3xvZpH4FOgaYgDidHvoM/3encL7U5GbE33OW7QXW3zcC622Zw7a5ImgCKfTxrTRe9UMoWePeb4OZU64JBQfdQiINKiZ0lbJEUSxz+M0Qa1QmdHpXRBQVE4MigKgO5dn+psBtl03GPSW1qwNI2vpuGPhNY0oQoqig30RSPldNA5fRgq9f3qThR8YBrIRRZHDp8wZEgpD+7ZJ0vfLpDjrdXyB0+7g5ragYu1AxoXUKxoWXTyNCOnOcLYW8UDKgayXaaMH4B4dzJ6AL2NPnT5rcJZzZONtuo5naXVZxZ3WKlK5+iGIZ+bec70wbLcRhsk3f7oos3DkP2pohRN2dbR9xQ4b0dP/Vv3SV+BX71aIlUJrck7jsvVqgsG4u66Y2VdZXMNkq7zG7UNNeDrT0UOxvY0OV267bOu6/gch8rdpDSFDWdGzmzTc3c7uX9Kr+yD3AvKv/ZoH/zbyPztvlgZD+Z+cE4DAdmiXSZZko0vl9eyKjZ8wJZNbsQLBp7yPXB7meg1il5MhXtUr4RR1eUeWaug9YStXGm+ORKHukPTb4s6N5gq62x9DN/oxpPxdnw9PP0x0/jsxFsP5uEg+azxOVLMfg8TPP+t0tVrUaDuzeTUDHinYkzTR8w6YLeFRD2U1D4WYzPTtF/9ik8NC+hpmeItiA8EfxC/QEwMJ6J8emZN/hEVtGzMavwuoTrGLHK1+nOMddQMKxS11yvzJloGrtKAGKGsN2azDWOykbIO2v63tztNI3m7tx035gfU5tZAt6QTKZ01cK6Zp7hNl1HK4HNuFLnrsAJ+may5Zbm8yBFeZWsVY70+YQ+ntCN8irXoF3vSB7Rf5MAoC4Dp/4guA28zjekydFZYP5HydLCM1e/9uuvbi4QLWKIpvMUh2I+sOl21U80ZPzVZZCuPJT9lu1bYqa/s1v2coH23zi+0fmg6487cWLEHN39Yto1Lc8iZdaY5bEyJ3khhf0af9jkWWuyyVjt5dsC70+t05Akt5V3fNtcO0h94fLjIVW4hAsuGTRdxDsvb7WCaqgaFRYtNv6HrX8eEOdb9+K3DuNERzmkbIJ1PDqkT2I1nXx218qfXWwSt/O9hrD+Bwq3QLrMIQAA
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
