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
    content: H4sIAAAAAAACA5VZe3PTSBL/35+iEQ5+bCTFYdnbc86p5SDLUgcsReDq6vJwTaSxrYpeaKQ4IeS7X3fPw5KT7O4BheSZnu6efvy6Z/T0SXiR5KFa9Z72lKzBl02vp5JazgYDfs6vZKWSIqffl/JmrlZi/8VP9KtXVsWyEtksyVUt0jRAJmIpEiStV4mCqMgykcfAY4OeiGMZz8IrUYVpchEuC6WSMvbN4pCnSUKV5MtZKOsoFGUdmgFl6YNlueypoqkiqTZUZiBIE1UHsaOln6iSzOt5Uda4CbMklgvRpLXTQcnqKsH1vShtVC2ruSqiS1nPwqrJHVFMY1VAU71msZ6jtZpyFjaqQuuJSlrCECdDniSDLIo0lhWaC+LqZo786DVaiXyJ+u+hqcXNcAS3UOIu6wUMdtQUdtRpPgCvb+zr4evYO4C7Hlq0TNGYvAJX8gR8ByVjGKjwzevP//rgnw5P9vy/n52O/JOX/n+F/w1/+Wentz/vnt5ZkokfBEG4HMDhs31ivBaVZmolgEdDaPgpGNkLkaRbJDwjr5MaJkSRJapR8h7NAaonwfdXMi0tPQtdCWWJOU78KySfeHCI/rkK8yZNYf/wmWYt6mgl1ZaltJUmZIFlJUvwv14f4cA+65soG7m8ynDQ9AO20A+nQfc5MOsymV3Iipdpn0Z1CnpQoZCHFOxh2JS0ogfOu/3h0LzCDzAZjXBK++zWhML0h3XRpDHcoU40uUoWNT5PwCfDGSIPzuD7d/z9i9dDOageZ4rWjnetvl7/ivbVweD1eZpNwG9zY+UTeILJ7eY1VwocEqbC8/4EwrDsMqhkyxRWsgm672TUyzipwC9pTzy3E47vPHj27J6TcMXhYYs12ywTl3K+LqrLuc4SYz8aQeNll7XMcHsxGa6uRAmDKgO/WiA7IvEGcPSft5/dpA7EAfz25SO8/fAZPh99es/eyIoY/vbihV1GViQzGuAxpozLy6X/tZHVDZoSJ+rGxMp+y9suzmBwfsw0UwjG4Dj1OYJ6iEjzpaztdgSiaIy5DtDkdZJq2+BIf/j66J9vX36Y//rp9w+fjz68nuVFTlOViOrkSsK7V/OX797NXgEy9JcEzl9RuwJeo67T6e8a0abTme8vCoQ/PypyMiTHCkfm6ADiAuWiFYSS0DeSUWEeBBh7rzgC86IGEpAiuHlj3OfYo1ckvbgBgbMrWaHeBWKk8sYjs5pCFY3K+/PAX9awZ8KKwpzGEUAAdQNcz7yhWLClAcdwUx4cHDhNeHwtFLAJqqYkruMR/ImReJnPe0+WTYVII0iFumpki/voXkQaW3gaAivE6yqHiV0ilYh693aYYoD9vGc2SYAIHu4CMwMuGnXDO32+B1mSN7VUyLTJoc/VD1KBGk+dBzzmrVKJ0fSc302UIGboN4SM5wwZcZFLCllMHRNQJrxs2Gl3cz7amaaMUZ41w8GDKzBSkYBl651EIqcwsDQE3FFRVTKq0X2i3gXC6M2WOI9ShMf5xc0cS55RLlkAIn+OG7kfvb5KsoYs4YTgunaCYbxipOjgvOcv5EpIL9aXMECwms3A+ySzK8+WBOjvw90A18pUSb0v9EcuMhIHSVmLi1Qqv6SigGiNC3JZL5IUHdMapIxBpGzjA/SZCVpTRqtC/zrQfkEZCepUClyLQIxVGP/64IAVi3IQjEPDirKBdoywWlxhVaCsKEV0KahEPNsFVdAQImrVoKaAPQUnZloIgl1R84JcXtdwURR1WA4YyuJinROJrqVNlYK/UMfv0NwY1AhnLwgyNPaF/dvJ06fj8I5gnpq7kKvn924EWIbgSEy1nqsmM7XE6w91I4hD8A8CypEHMyq+AD4WF109ygI5FFW3w4nlBZyoZJnL2L+4me2oM2x4wh0FoavnWjl63poavhNgYWFwXWADt5pjW2gCzmnbbhAt7P/04492661pyj6znYdmcWzT6LbMo83RoqTEJ4ORW3AFgRs3viqqMNwOaG5FPk/UpkRw2ug9WNebjbSKKatEzasKS1HViUhJ5Y09H9T60Ay2e2FaZrOAI5tbfF9DhseRPOsbE/vkZ+5BXHALkm7Ug1YV+spVKKmm06M6mk6PWeI7lDd7SIeHiD8iYzXz3RRVUzmdEg81axvAg1OD4Zb0lcBGztAw75cfP0+nXxjyUEZVFZX/vojlTOQ3bvoYweuiuEY67PVnFaYPT0Vfm6QiudimNeQLqi6yLZJXv5H1dPoyTYv1l1w0BFF1EgnC64VAsOmwYrK3uZKYivKTdVmCrDUtmx5rDoq4syZuAXY71DrRTxGLEdWOgnVSr0Bg4GOkU0JhQ1LJx8IOYBjFtgeiFk1LdulDeo22NLAyMXGx2m6wCgPdRs2fRnktqgscM1FEDDFarzaC+Bd6NLrUgOg2oguOSTHHeQoJF1xWHvV4kzcf37TDnMD++LeXmLrHX94ft14DoSLOgdaW2wYOOR08F/ysGB5bikxSYrqA882R9BHo4LGu1AeGt/rKdh1+wPethdYlf9Xpj27W+CXAZ7D8xg5jL1iQv4+RGpmHVIDxqMbYoU9TCPpYjdn4rhZPsBY/sO2Rt7XZCWootY9XAts5CgEdDSgY/btZ+weRFhXlzXxRFVn3INFGPtPM+eRITWT83W7mqM2VOuRM0cdgMuS6ZbONi5+Z2tLlZY8YtnPUo7N2QLI4Z2lL02r0sD5unXPnO8qf4H8BTrVqpHEnO8V0wbzGF1W0whiKKDJG7apZyVQKfUSnY5OOgJm94HCFoD9sePN+NvKxaWmudV9nzqXGHFTjCQlh2/gdl1EvBq5kH2C7pHk94Tg2FaXV9f0fYrztEO5IM3MEdG1j31vCCrEt0Hx54SvcuI85gwL862/lwgX/1krwX7W8LdNHFXedqEFPhqAHNjOkvgjbXE3ljTZAtOlnO22DvhIAZ9JH7MZnMeNih9pTl2OKkcTa7hFihzOWGGViUJWNbQ7sRQF42FDjQXOfFHO58prSxes/92zk7ge5XBNJhgi7cAN8d2POOvNu94i0KO3xbo0A2aOU3O6T3Nzh1lrbHj3AVnctCMS6i9F8HczgBm3LRn3ErBsfoXUPwqWBIDYJAYkuwLSIC/AiwfoWgF/flBi1eGiIUBU/gn1/+9xuOJiuhK8w8UR7ou9zaNKgWNfiGqBInKGxtJ1jMW//ASLq8LEpI4V2RIdk5G2dkk2cqhs8BWWxj89G0VUZejugc7nX02iIvn8ys326uSkwa+qsZMPSSb6S1AtZZxADx5wu4mKBx6ccDzdU1jozMqcjHrLAVkzWLLAzX0ncUbWZoDNaAl54boGvWPh0DRZvbsE6sd0lc/jL13La8jY5TXyYlBwaynmxAHNU4s1vOJtloBXDZL6HjoD6OCwyWDFhlODE3YQmj9sMtWp1gb/Ln0IRFf3Wxg49hppjl9tOhPZZnZ2JJA+m26iLf8YQt9RRbOin/p29h6wlnntoi1T/WxwfaoRrLM5Ooy5UsLCukNmNVBYltRh3w9HyIWw5UMcIWnDjuo3xHite9r51K1JcgehcKmg3ubXd+8dVsTYPBJBM1LNB//bfmuedu/M2t/5+MA7Dgd4i3QfocsdXZAsROZ+XgKX8Epg1+pCxdvsmu9X+T6bQ7oYcO7plKXJ9zs3wJJbkkltyskh/qGt4SQeijTSn6Tlfs4+ncDo8OZ/+cjY+HaHup5Nw4G5Wr45gcD5Mi/73K1mvRoP7lysoYsSeiXNF32DojtHs0d5mh+cwPj3B+dOzcFf/CBU9QxwLQjzl0g+aDzAGxjMYn5x6gzPSip5OrdLTWGs/7FhIqoss3erf+aKNtJLX/OFjTg2UcnpVGBAzTNuNypDyfdMIwTOjT2bdST2or//09K1+mfpaiYAdkouUzpAsa+bxA1QT4aFQwVpeBOa7VtDXiw22uC8clOV1kskCa8ALuv+lS7FVgadu8PbEHv2ZBBjUVWDF7wR3gde5Bp/snQb63wQGrXjmTsJ8wFLuZsREDCFxkWK3z82vandQBEPaXl0E6fLDFopODF020z/wljk1kf+14Z3MJ1173MsTzWbv/kefrmpFHkm9x7yIpT6i4NncfFDcdYXOqBzrhGlt3/R4f2mfGiR5rLpnW3eeEurSVtFdWK8SiotcrakyI6pbK2+kItSsRYV9n/a1yf9h6wtnXGzMi+8qjBMVFcjlJsji0S7d6jfURW7vlW+OTfE16z0HWP8D/OOgvIIeAAA=
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYe1PbSBL/X5+i0ToxJMgPdje5M2WqvGASNgRTmN2rPWBVgzS2FeSRMyPBOom/+/U8JI1kkcoVBdijnn7++qWfdrr3EeuKhSNoCh7NHGeeCBGtQn+WsSCNEib8hMXr4ZoKpwPdTPBunAQk7gp50RB7ERMpiWNnxZM5J8thfh7yZBXT1CFzErGh266dt772B6+h1d+0XceJZnADrZ/Am6fQg7tDSBeUOYCHHge31XfhDr59gxmJYnADwliSAqckxPsuknUUjTOLnEfCI3IfUzGU/L2NE7GU8hkJKB68m0ynZ5cn/tnF9fjqdHQ8Hng0XfQ36AAaCotgOh6fTOXtFQkeyNy+ezk6/jB6N5YP0+SBMuvR75OzC/968mF8UTz1Z1FMG0n807NzxSVZIVmd1enkj4uT8ZUhvRqPTka/nY/93/7yR+fn/uXV5N3V6KPSUKnuB8lySVhYN8E/nnz8OLo40YT8MQqo8Ldtmo6v/jw7Hk9t4+KIUdslx5OL07N3/vnZxVjLjdIKi7PrsXUs/73obpxHygXiyCL8c3w1PZsoDz3QtS8W5ODXNzVG/ofxX/70/QifSDoEwRcMsNHbQEEJarcLs4atuoF4z922ERm6sDMExLRhlDOQKM+YzIXtaMEzAYSKu3NNKzHJ9VUQM89AwmLQ5VmZReq8S8KQUyGowJxYkgfqPyX8wZ8lcUi548xoGix29+CryowdzFkUJim6rX4npPdGFKdpxhn0kCoggkLrACKZTACLNF2JQbf7ag8WRECQ8VheQKn6c0C8gPI0mkUBSak41KfeTEzPwfOQL1/Dr+AldbFu68CFw0MlA3kHK6TWhzVCRUMFCXRuS2f9bLSmwULy/RmgegVdpzAisiVyDRY0eMD/n7MIS8vGQdX9ZcJpHnRh3DNLODCypGg5lCD4OLka5yCXSDiEMIFI+KaE0RAVkLfc3Cvmq6RjFMWpCPgznix9CUAj7Ed8qQ0uA7aLxqmqtZfXNsWa05jKmKl6lsvLIWrEqWLpMQW0KuRdq3SC5gglwDRt4zX3+WJQJqKstDQWtGReemJLjIxBZALUqP8XSxHjgkok6gy1YQbch5J5roQlcsWx3s+gPbm8xiIzHb4Qt6zdaJ2hUOXgyG2hF1jqJyvV9dwfc7JBiIpnXVuF3UPlLjA2FbHdtkx5Cq2XrCiXbjJEQRrDki7vsYwi6BHUS5ICCz+JhMnvUYzNDXiCPUZfxWyZc4rp9xnarqDxzB2kPKPtQ0AsJXxOU91qTCTm0aNqO2UPGnitr/mHXQQu2lc2MhcOjrohfeyyLFZgl7z3NpvcXa6+0sWo5A7pfkoi5ikW9mUE/RDJlfwqaHXFUg/yqgXw7uT6w4XX97C2FF5SlQ5LwuxZeaYgqZL0Q5SmMCloGYQW80RRxkPwIvDG0Bbdv3e328K3xhZ+M/L+69+92ht2XnVv+8Nuu8Iag+9YeMN0ktJevkQY7EiDTReVd/QnVZ+MhmUXVY7cFL7Uw5LdV4Gp5lNrxYBNCp5rv6DUwdGPci8kKemsyTJWBQ+lLNXI1ZzLzyRPYV0xzdUzU/bhmqJSqX2lJkugNojp4RGdpNOktN5CO37d6hPmzKodgqzBTRcRSk9CzFoheweBIM6EzDISy4FzrYrgPxGOqdJ2R8NVo0jBVUP1QEJV20dQlYxh/26jzzSdch5g4CCZqY/HI21ekLAUh2WZ7Tjk6glXuh6k6wcu3CqYunj03ECyD9j4/r8pUnVlBX0Mqy/nPlWA8lKal1A1ELplgRmD+ze82m3191xZXXYgvw1tEj7KzieoL+eZb7c3MtXa2yGvzJRgW1VM6FVwyiFLlVN0jGulTFm/3Ory8CWvX5UqZqEPSTkFgr/pU6LjIwaAdfqxycUVbeqjYJKlEhyWI8gjyiD3URyl61IkARwLEYIcnqJ0AVFa4IIpMBQBl0AJucRDmKtU4WgEmt2h9IFD49I1Fbvre9UzTrEXLKmRDJ/RUTZ8sO+VCmy3iz2ZIqYzVFcb1XbNEF6Pl5qEW3k0t1GjGKgqISdkgSnK6FOeprmj9Jgtw6X1Vr4yw0tRmpCkIgGri64ieMkYveBJNl8MwF4LFAy3E02plOgYziIuUlVH3FLgtkkssXxbFWKBzhJUw9xhURLa5bxg9TUcA3SzbOt0xpKWShULCLrFjmCVMGyYNzvYsIj3pef927srSlkNC6ZayTr5SOIIy9eCcBJgFESxDehyiBzK7aCRV5jIqo+gu6dzPFSZoe9WlwatrI5uqezdTaFuZ9D1b8FSurrTY+1eUVQxhPeT6fW++ju4nFxdSy+rrexydP1+H0OxQlsk3f0aBDYNKvaVfm0tvG2rhShXe4lfvGxoKGRuq3iKPau5adbm2caZYKdxTC77XvNcLke05jFUVwtVtfIjqcrXXLS1dn9H+sbOYra1retQ5OwjHeqCzX6lrprGXkJCNuYnVaclaAxjZHIoY1ZJTJwTXKe2+Ni6uFvvcarbzfZAr+Z4U8a0j7LZU2FrjERY+OQ//37t46O9so7JU2P+E+EsPzFikFay3Z5LHLFAUnyMOEizlYtzfgkrG0S41+ZIGbz2vAR7bkzWG2vd/eP0P9ae4zhfrQ2p2qPlNP5CuLrTWzgtjKl02GJdb1f6EfJQ7cptW3Kq40NtsdIF2Jr+81u3TM0Md7eM02WC6zMyv2nrxVMFHbEnN3vFQm3x+U1pxj60Dft8c7d5I9OyR0mln9kKpDfybaCcbW5vQia+4e9NB4Z3aqixlMZzZB9H2IqYZN0/eNvp4U9/8K83vZ7iuIGjisAcaGmyjJ1a37ads5stiXiA3tu3Mg/r7jXkRwa9+utemfXgLaH35pceeHMrMSza53ajooUrrbb36PyFoK1qXbnmS6W2RRW09T0xKv8CdaqqquXGbW0pypkVzevv5H7Qr7VrpcZ47OXHW37u9aCRsK659UxWEwTYsG1e2Q473yGWuNRjuPj8z6nJribuHcoeJUSbjbxldnaidUfNHKR9Yo2YXsr5Au3kKVTeW6rNWK9PFIyOKlHld/PGEwsFTtafkowzEks+XlZl4lakUCZ3Yyx+LHmq0nXSaEm5jG5JzWlFq+2WUzYTSbcPK8oXZCVw3AiIXDxwEWveShoVdiuvtRwn5REVw56TsRSFWstomMj5WD1t7e6qD/Aa+nu6TWDayhMs8Wjpm151Mkxr6+dM/YVlxLKUKvTikoDFkeEiSdGSlK8jNh9YL47Q1DQTbvPEW5JFDIdC673OwdHLfv5yR4YkRvbQd1QdrWzV31+YB66z9Q7Lwekrxg7hy7eqwvkfMbRi9IIaAAA=

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
