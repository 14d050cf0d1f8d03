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
    content: H4sIAAAAAAACA5VYbXPbOA7+7l+Bqk790tKq0+3ennPObK/NdjvXdjtNenNzSethJNrWRJZUUkriJvnvB4CkLDnO7d1kJrZJEACBhw9APn4UnidZaJadxx2jShCq6nRMUqppr8efs0ulTZJn9PtCrWdmKfdf/ky/OoXOF1qupklmSpmmI1QiFzJB0XKZGIjy1UpmMfBYryPjWMXT8FLqME3Ow0VuTFLEwi0OeZos6CRbTENVRqEsytANGC8/WhSLjskrHSmzkXIDozQx5SiuZeknuqSycpYXJW7CLYnVXFZpWftglL5McH0nSitTKj0zeXShymmoq6wWimlMj2iqU82vZhitqpiGldEYPamVFwxxMuRJCsg8T2OlMVwQ6/UM9dHXaCmzBfr/HEMt1/0B3ECBuyzn0NszE9gzZ1kPgq6Lb4Bfh8EB3HUwokWKweQVuJIn4BaMiqFnwrdvTv7xUZz1T5+Lv349G4jTV+LfUvzAX+Lr2c0vz87uvMhYjEajcNGDwyf7pPhKaqvUW4CAhjDwE3C25zJJt0R4Rl0nJYxJYpWYyqh7MgfongIhliotvDwbXUrjhRkn4hLFxwEcYn4uw6xKU9g/fGJVyzJaKrMVKRulMUVgoVUB4vv1EQ7ss7+J8cjlVU6Dle9xhJ6ejdqfPbdupVbnSvMym9OoTMEOGjSyy8EOwqagFR2os9vt991XeArjwQCnbM5uHBQmT6/yKo3hDn2iyWUyL/HzFAQFzgkF8BVub/H3r0EH7aB7fFKsd7xr8/36N4yvBUPQ5WkOAX+buSifwiM83PW81UrAIWMm/NYdQxgWbQVaNULhLTvQ3VJQL+JEgyhoTzy3Fw7vAnjy5F6ScMXhYUM1x2wlL9TsKtcXM3tKXPxoBIO3uijVCrcXU+BKLQvo6RUIPUd1JBL04Ohf707qSQvEHvz+5RO8+3gCJ0efP3A2VnkMf3n50i+jKFIYHfG4UMbFxUJ8r5ReYyhxoqwcVvYb2a5xBr1vxywzgdEQak1dRlAHGWm2UKXfjkQWjfGsA1RZmaQ2NjjS7b85+vu7Vx9nv33+4+PJ0cc30yzPaErLqEwuFbx/PXv1/v30NaBCsSBy/o7e5fAGfZ1M/rCMNplMhZjnSH8iyjMKJGOFkTk4gDhHuxgFaRR0nWV0mAcBhsFrRmCWl0AGUiS3YIj7HAb0FUXP1yBxdqk0+p0jR5pgOHCrCaoYVN5fAGJRwnMHK4I5jSOBAPoGuJ51Qz7nSAOO4aYCODioPeHxK2mAQ6CrgrQOB/AnQeJlgveeLCqNTCPJhVJXqqF9cA+RLhaBpUCNfK0zGPslysioc2+HKQLsl+duk0SIEOAu8GTAeWXWvNMXz2GVZFWpDCqtMuhy9YNUoseTOgMB6zapQjS94O8OJcgZ9htSxgumjDjPFEEWj44DlIOXh51NN59HP1MVMdrzYTjYuQKRigJs2+4kkhnBwMsQcUe51ioqMX2yfAbE0Zst8TlKkR5n5+sZljznXDIHZP4MN3IfvcIkq4oiURvBdc0DhnhFpFhw3ssXaiWml1cX0EOymk4h+KxWl4EvCdDdh7serlWpUXZfmI9MrsgcJEUpz1NlREFFAdkaF2SqnCcpJqYxSCcGmbLJD9BlJRhNFS1z++vA5gVtJOhTIXEtEjFWYfwTUBMrFuXRaBg6VXQaaMdIq/klVgU6FYWMLiSViCfPwOQ0hIyqK/QUsKfgg5nmkmhXlrwgU9clnOd5GRY9prI4v8pIxNbSSqcg5ub4PYYbQY109pIow3Jf2L0ZP348DO+I5qm5C7l63rYR4BVCLeKq9cxUK1dLgm7fNoI4BH8johwEMKXiCyCwuNjqUeSoIdftDidW53BqkkWmYnG+nu6Zr9jwhHsGRmFd0K139HnjivjeCCsLs+scO7jlDPtCh7ja3WaH6Hn/559+8ntvTNPxc/vZNYtjm063ER8bj4YknXyKGOUFVxC7cedrIo14O6C5JSU9MZsawefG7sHn3m2kUU3ZJepeTVhIXSYyJZc3Ad3p9aEbbDbDtMwfA4Y29/jCckbAUJ52XYgFJZqbkBrdkqw796BRhr5zGUr0ZHJURpPJMVt8j/amu3zYJfwJFZupqKeonKrJhHSYaTMAAZw5EveiryV2ck6Gdb/6dDKZfGHOQxta51p8yGM1ldm6nj5G9jrPr1EOm/2pxvPDU9H3KtFkF/u0inJB5UU1TfLqt6qcTF6laX71JZMVcVSZRJIIey6RbVqqWOxdZhSeRfXZpyxB1VaWQ49FB03c+RA3GLsJtRb6CbGIqCYKrpJyCRKBj0inE4UdiVYPwQ6gH8W+CaIezVqujw/5NdjywNvEk4vldkNWCHSPmj9FeSn1OY45FJFCROvlxhD/woxGF5YR643YiuOOWK15AglXXHYe/XibVZ/eNmFObH/8+ys8usdfPhw3vo6kifgMNLbcDHDIxyGowc+O4b0lXyk6mDXghLuTPkAdPNa2umN4q7FsFuIduW8s9Cn5X5P+4GZdXkb4OVr84IRxFjzL3+dIy8x9qsB4V2PusNcpZH0sxxz8uhiPsRjv2PYg2NrsGD1UNsdLif0cQcCiAQ1jfjdr/wvSorxYz+Y6X7VvEk3mc92coERaIZfvZjdHfa6ykHNVH8HkxG3P5jsXsXK1pa3L3zF862hHp01Asrk60l6m0elhgdy66M72jBjjvxFONWqkSycnxbXBvEZIHS0RQxEhY9CsmlqlSto7Ot2bLAKm/oWjLgTdfsWbF6uBwK6luraNnbuYunBQkScmhO3gt1JGzRjUJfsA+yWr6xHj2FWURtv3f5gJtiHcsubmiOiawb63hB3iWGD4slwY3LjAM4MGxPWPYl6Df2sliNeNbKv0QcfrVtSxJ1PQjs30qTHCPtdKBYMNEW0a2lbbYN8EoA7pA3Hjy5hLcc3ak/qMGWYSH7sHhGue8cJoE0FVVL458C8FEGBHjTfNfXKsPitv6LgE3ReBR+7+KFNXJLJChp3XA/x44y47s3b7iLJo7eFujQg5oCO53SfVc4dba317tEOt7VqQiG0XY/XWNIMb9C0b9RHTNj5Cnx6kS0dBHBIiEluAaREX4HmC9W0EolwXiFq8NUToiohgX2xf3J0G15XwGyZeaU/tgw5NOhZrR9wSFJlzMl62dS/m7e8QohYfmzJyaE+2RAbB1jXZ4dSs8Rq0igV+VobeyjDbI7qYBx3Lhpj7R1Pfp7unAremXBUcWLrKa0W9kE8GKaiV00tcLPH+lOHthspaa0ZldMdDFdiKqZINtua1wh3pzQRd0hIIwm+e+PK5oHewePMM1sJ2W6zmX36Xs5H3h9Phwx3JvpOc5XNwdyXe/EazWwbWMTzM99gR0J+aixxXjJkl+OBuoMnj/oR6t9rE39ZPUERHfzS5w46h59jlNg9C87LOyUSRncdt0OY/F4gb6ig28hNx5x8iS4X3Htoi1f+Gxl2NcInFufaoTRVsrG1kulbGs6Q1Uz9xNHIIWwm0GMEIblK3Cd5Dxcs/uG4hpS4QrVcFm6Z6bfsBcplfuQ8kkJUsp73uzT+tzrv60ds9+4vRMAx7dov0IGDLHb+RzWVU57wALOUXwKoxh8y120/ZjfZ/PIFmN1Sro2eWPLP33BXexJJMcUtOEen2bQ0v6EK0sVZ7+o3f2YcTOOuffpv8+nV4NkDfz8Zhr35avTyC3rd+mndvL1W5HPTuv66giQFn5j8B6Go5uxoAAA==
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7L+R+PsITwdBoAAA==

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
