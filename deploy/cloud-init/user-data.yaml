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
    content: H4sIAAAAAAACA5VYbVPbSBL+rl/RaJ0YEuQXdje5M2WqvGAIG4IpzO7VHrCqQRrbCvLImZFgneD/fj0vkkayncpVimDknp5+efrpbv20036IWFvMHEFT8GjmONNEiGgR+pOMBWmUMOEnLF72l1Q4LWhngrfjJCBxW8iDRtiLmEhJHDsLnkw5mffz5yFPFjFNHTIlEeu7zdrzxrdu7y00uqum6zjRBG6h8RN40xQ6cH8I6YwyB/Chx8FtdF24h5cXmJAoBjcgjCUpcEpCPO+iWEvJOJPIeSI8Ig8xFX2p31s5EUspn5CA4oOz0Xh8fnXin1/eDK9PB8fDnkfTWXeFAaChsATGw+HJWJ5ekOCRTO2zV4Pjj4OzofwyTR4ps776fXR+6d+MPg4vi2/9SRTTjSL+6fmF0pIsUKyu6nT0x+XJ8NqIXg8HJ4PfLob+b3/5g4sL/+p6dHY9+KQsVKb7QTKfExbWXfCPR58+DS5PtCB/igIq/HWfxsPrP8+Ph2PbuThi1A7J8ejy9PzMvzi/HOp7o7Si4vxmaD2Wv161V84T5QJxZAn+Obwen49UhB7p0hczcvDru5oi/+PwL3/8YYDfSDkEwVdMsLHbQEFd1GwWbvUbdQfxnLvuIyp0YacPiGmjKFcgUZ4xWQvr2YItCYRKuHNLKznJ7VUQM9+BhEWvzbOyitTzNglDToWgAmtiTh6p/5zwR3+SxCHljjOhaTDb3YNvqjJ2sGbxMinRbnRbIX0wV3GaZpxBB6UCIig0DiCSxQQwS9OF6LXbb/ZgRgQEGY/lAbxVfw6IF1CeRpMoICkVh/qpNxHjC/A81MuX8Ct4Sf1at3HgwuGhugN1BwuU1g9rgkqGChLo2pbB+tlYTYOZ1PszQPUIhk5hRGRz1BrMaPCIv79kEVLLykHT/XnCaZ50YcIzSTgwMqfoOZQg+DS6HuYgl0g4hDCBSPiGwmiIBshTbh4V86eUYxSvUxnwJzyZ+xKA5rIfiaV2uEzYLjqnWGsv5zalmtOYypwpPsvvyyFqrlNk6TEFtCrkXYs6QWuEEmBaduMxdzsZlIUomZbGgpbKy0isXSNzEJkEbbT/q2WICUElE3WF2jED7kOpPDfCunLBke8n0Bxd3SDJjPuvxB1rbvTOSCg6OHIbGAWW+slCdT33x4JsEKLyWbdWYfdQhQuMT0Vu1z1TkULvpSrKZZiMUJDGMKfzB6RRBD2Cek5SYOFnkTD5dxRjcwOeYI/RR7Fappxi+X2BpitoPHF7Kc9o8xAQSwmf0lS3GpOJafSk2k7Zg3pe41v+YReBi/6VjcyFg6N2SJ/aLIsV2KXuvdUqD5erj7QxK3lA2p+TiHlKhX0YQd9HcXV/FbSasdQXOWsBnJ3cfLz0uh5ySxElxXRICZOt9xlCUpT0Q5KGmBS0DEKLeaKg8RC8CLwhNEX77931tvCysYXfDrz/+vdv9vqtN+27br/drKjG5DsW3rCc5G2vXyMMdqTDpovKM/qT4idjYdlFVSBXRSz1sGT3VWCq+dRaMWCTgm3tF5Q5OPpR7oUkJa0lmceK8PCWuRq5NtfyluIpvCumuXplyj5cM1Qata/MZAnUBjE9PGKQdJmU3ltoxz/X+oR5ZnGHIEtw01mEtychVq2QvYNAEGdCVhmJ5cC5VCT4T4RjqvTd0XDVKFJw1VA9kFDV/hE0JWPYv5sYMy2nggeYOEgm6uPxQLsXJCzFYVlWOw65esKVoQcZ+p4LdwqmLj7aNpDsAza+/2+KVF1ZQR/T6su5TxFQTqU5haqB0C0JZgju3/Bmt9HdcyW77EB+GpokfJKdT1BfzjMvd7ey1JrrKa/MlGB7VUzoVXDKIUvRKQbGtUqm5C+3ujx8zfmrwmIW+lCUUyD4kz4nOj+iB8jTT5tCXLGmPgomWSrBYQWCPOEd5CGKo3RZXkkAx0KEIIfnKJ1BlBa4YAoMRcIlUEIu8RDmJlU0mgvN7lDGwKFxGZqK3/W9aktQ7AVLWiTTZ2yUDR/sc6UB6+1iT5aI6QzV1Ua1XTOE1/OlJuFGns111CgFiiXkhCywRBl9zss0D5Qes2W6tN0qVmZ4KagJRSo3ILtoFsFDxukZT7LprAf2WqBguF5oyqRE53AScZEqHnHLC9ddYokV2+olFuisi2qYOywooVnOC1ZfwzFAN8umLmektFSaWEDQLXYEi8KwYd7uYMMi3teO92/vvqCyGhYMW0mefCJxhPQ1I5wEmAVRbAOaDlFDuR1s1BUmkvURdA90ig9VZeiz1aVBG6uzWxp7f1uY2+q1/TuwjK7u9MjdC4omhvBhNL7ZV//3rkbXNzLKaiu7Gtx82MdULNAXKfewBIFNg4p9ZV9TX960zUKUq73EL142bCAyt1F8iz1rc9OszbMbZ4KdjWNy2fc2z+VyRNs8hmq2UKyVP5KmfMuvttbu79y+squYrW3rOhW5+kinulCzX+FV09hLSMjG/Kx4WoLGKEYlhzJnlcLEOcF1aouPbYu79h6nut2sD/Rqjjc0pmOUTZ4LX2MUQuKTv/yHpY9f7ZU8Jp8a958JZ/kTcw3KSrXrc4kjZiiKXyMO0mzh4pxfwsoGEe61OVJ6bz0vwZ4bk+XKWnf/OP2Ptec4zjdrQ6r2aDmNvxKu7vQWTgtnKh22WNeblX6EOlS7cpvWPdXxobZYaQK2pv/81B1TM8P9HeN0nuD6jMpvm3rxVElH7MnNXqlQW3x+UrqxD02jPt/cbd2otOxR0ugtW4GMRr4NlLPN3W3IxAv+3Lagf6+GGstofI7q4whbEZOquwfvWx381+39612nozSu4KhyYQ60NJnHTq1v28Ex1QLeHDrvfumANy0QXu5kW1zZkA+j/2jbibxzK2PW1+f8PaBtYf2KzYfkCFn4cmLc+UX7INIQs1oxqVyorSVExapiYf2V21ajaoIv1bh2Ot8xBA965qCsfYRDv2lesPZb3xGWKNJDs/jyz6mpBXfDgRZlTxJQu9mciEfovH8vKbeEl11LmLqjzRokBYklInAupwF0jqdQecuo9li97FAwNqqykn+b95NY1jgHf04yzkgs9XhZVYlbuYUyuckiVbHkuSrXSqM55TJZpTSnFavWG0RJ/VJuHxaUz8hC4HAQELkm4Nq0eYfYaLBbeQnlOCmPqOh3nIyleKm1OoaJnGbVt43dXfUB3kJ3T5M61ox8goSMnr7rVOe4tLYsTtT/MI9YllIFRhzpkcoYrn0UPUn5MmLTnvWaB11NM+Funk9LsYjhCGe9hTk4et3NX8XIlMSoHrqOYr3KDvz99bbnOmtvnJz/AUPrKociGgAA

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
