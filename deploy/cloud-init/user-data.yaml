#cloud-config
# Makes a new droplet a node of a gossipd cluster at its first boot:
#   doctl compute droplet create swarm2 ... --user-data-file user-data.yaml
# Fill in the variables in the first file. All programs on a droplet can read its user data, so use a token that
# expires: 'gossipctl join-token --rotate --expires 1h worker'.
# For a whole group, use one copy for all managers and one for all workers: docs/autoscaling.md.
package_update: true
packages: [curl, ufw]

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
      # The private interface, and more options for ufw/setup.sh: --overlay --encrypted --close-docker-tcp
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
    content: H4sIAAAAAAACA41YbXPbNhL+rl+xYeTIcgoxdppeTz566kvcNHNJmomdm5uzUw1MQhLHfDNA+iWO//vtLgCKlOVrv1g0sNjXZx8s+fRJeJ4WoVkOng6MqkGoZjAwaa2i0Yh/Z1dKm7Qs6P8LdTszS7n36if6b1DpcqFlHqWFqWWWTVCJXMgURetlaiAu81wWCfDaaCCTRCVReCV1mKXn4aI0Jq0S4Q6HvE0WdFosolDVcSirOnQLxstPFtViYMpGx8qspNzCJEtNPUlaWfoXXVJFPSurGoNwRxI1l01Wtz4Ypa9SPD+Is8bUSs9MGV+oOgp1U7RCCa3pCW0Nmvn1DLPVVFHYGI3Zk1p5wRA3Q96khMzLLFEa0wWJvp2hPnqMl7JYoP8vMNXydnsMd1BhlPUcRltmClvmrBhBMHT5DfBxJ9iH+wFmtMowmXwCT/IGfAejEhiZ8O2bk399FGfbpy/E37+ejcXpofivFN/wP/H17O7nH87uvciumEwm4WIEB8/2SPFcphkr9RacSXWT1rBLEnlqGqMeyOyjbQVCLFVWeXnWuJTGCzMIxBWK7wZwgMm/Cosmy2Dv4BmrTo3H2FombBZ2KcKFVhWIy5sjGHF0z88m/d+R05Sr/FxpVmTrEdcZ2EWDCjbZH2DJKzoxgLYyw+1t9wjPYXc8xi2b7ztXxunz67LJErhH/2hzmc5r/D0FQXlxQgF8he/f8f9fggHaQfcY5dY7jshc3vyK6bOFDIa8zaXmp5lL4ik8wcZs961WKjoZM+Efw10Iw6qvQKtOKrxlB5jvuJRfJKkGUVFMvLcV7twH8OzZgwLgiYODjmrOWS4v1Oy61Bczi3CXP1rB5OUXtcoxvIQSV2tZwUjnIPQc1ZFIMIKj/7w7aTctzkbw25dP8O7jCZwcff7A1cjLBP726pU/RlmkNDrScKlMqouFuGyUvsVU4kbdGIubvU61WwzB6I9jlpnCZAdaTUNG0ADZZLZQtQ9HIgMm2KcATVGnmc0Nrgy33xz9893hx9mvn3//eHL08U1UlAVtaRnX6ZWC969nh+/fR68BFYoFEeslelfCG/R1Ov3dstF0GgkxL5G6RFwWlEjGCiNzvA9JiXYxC9IoGDrL6DAvAuwErxmBRVkDGciQmIIdjHMnoEcUPb8FibtLpdHvEvnNBDtjd5qgiknl+AIQixpeOFgRzGkdWRfQN8DzrBvKOWcacA2DCmB/v/WE16+lAU6BbirSujOGP0kSHxMce7poNBKJJBdq3aiO9vEDRLpcBJa+NHKtLmDXH1FGxoMHEWYIsJ9fuCCJ7yDAKLAz4LwxtxzpyxeQp0VTK4NKmwKGfHNBJtHjaVuBgHWbTCGaXvKzQwlyhn1CynjJlJGUhSLIYus4QDl4edjZcnM/+p2mStCeT8P+xhOIVBRg2zaSWBYEAy9DvByXWqu4xvLJ+gcgCl6FZPsoKa+LrJS2h+JGZyDm5vg9FgQzir30ivBqGy8c3u0+fboT3hPH0FQQMi1/75v3CqEVcTfBzDS5I7JguG0nCFyCf1CXjgOIcHkPQCCzWeqqStRQ6v7VmKhzODXpolCJOL+NtsxXvCnDLQOTsL0prHf0e+fulK0J0hq39hyv/uUMBwpXi9bd7mjhSeenH3/0sXe2qfYunk27uLYakTr5sfnoSBLsKGPUW3iCWotHJhPrtKr3aW9J/ZeaFUFx0WwMlYwvcKwxLpAOlbNLNPaYsJK6TmVGLq8SutHrA7fYnaLoGPVEIXNFTAQ8HAoL2GBIy9HQpVhQofkG3LeQJ5yjdecedDjwkjkw1dPpUR1Pp8ds8T3aizb5sEn4Eyo2kWi3iMvVdEo6TNRNQABnjkG86GsZL5WTYd2Hn06m0y/ccGhD61KLD2WiIlncttvH2Drn5Q3K4ZQY6RKrRlvxZZNqsotDQkO1IG5TXZN8+q2qp9PDLCuvvxSywXLjLRJLYou5zJDWu6pY7F1hFPai+uxLlqJqK8upR8ZDE/c+xR266EKth35CLCKqi4LrtF6CROAj0qmj8DrU6jHYAWzHib+BaUCwltv2Ib/Gax54m9i5yPXgAUtA96j5U5TXUp/jmkMRKUS0Xq0M8X9Y0fjCcCO1gVi6cy3Wap5CynTPzqMfb4vm09suzFEUjn87xNY9/vLhuPM4kSbmHuiE3E1wyO0QtOBnx3AmLnNFjdkCTriXmUeog9f6Vjcsr0013VtgQ+07B31J/mrRHw3W1WWCv5PFNy4YV8Gz/EOOtMy8La8v6D2AuYPZeoSsH0U2+Y7nAWfZ+9GGsMfBWrC76KGyNV5KHCYIAhYNaBjruzr7f5AWl9XtbK7LvD/GdpnPjRKCCmmFXL27owQNWcpCDoYeTE7cDgz+bha5u1v6uvyA6+cWuxp1Acnm2kx7mc6YgRfk2hvUbMuIXfwzwa3OHenKyUVxMxifEVLHS8RQTMgYd29NrTIl7fsfDe0WAZF/NW4vguF2w8GLfCwyHKVuUDid+7cilw665IkJYT35vZIporz2yt6HeWp1PWEcuxvFKrL5/etmgnUI96y5PSK6brIfHGGHOBeYvqIUBgMX2DNoQNx8q+Yt+NdOgnjdqbbKHnXcgh2R6NiTKWhDMNs0GOFQbKWC8YqIKCqrpTc22BdSaFP6SN74TcCVuGXtadtjhpnE5+4R4ZZnvDDaRFBVjR8O/GsqBPM0w9ecPXKs7ZU31C7B8GXgkbs3KdQ1ieTIsPN2gR4CN2nP+uMjyqK1x6c1IuSAWnJ9Tmr3DtbO+vFog1o7tSAR2ynG6m1pBgP0IxvNEVEfH6EvD9KloyBOCRGJvYDpEF/A8xTvtwmI+rZC1OIrX4yuiBj2xPpbo9PgphL++IXvU6f2awJtOhbrZ9wSFJlzMl6291LG4W8QohEfhzJyaEv2RMbB2juaw6m5NbXKE4G/jaEPNVjtCb0VBgPLhlj7J5Gf0917qjtT5xUnlt4jtaJZyBeDFLTK6TNQIlWOJIVchtdab0cV8jyj71g4iqmaDfb2tcKI9GqDPr2kEIR/eOIr54I+wiSrbzA9bPfFWv7lj0I28745HT5cS247yVk5B/euxMGvNLtjYB3DZn7AjoD+tFzkuGKXWYIbdwVNXvcd6t3qE39fP0ERHf3W5Q67hp7jlNtthM7QMuZiosjGdhv3+c8l4o4mipX8VNz7r2A1voYHFCLd/x2NmwbhGi/n1qM+VbCxvpHoVhnPktZM+37dqSGsFdBiBDO4Kt0qeY9dXv5r3xpS2gui+8nLlak92//6tSyv3Q8SSC7raDS8+7fVed9+TXXfi8VkJwxHNkR0+H8dC+szCxgAAA==
  - path: /usr/local/sbin/gossipd-droplet
    permissions: "0755"
    encoding: gz+b64
    content: H4sIAAAAAAACA5VYbVPbSBL+rl/RaJ0YEoRtdje5M+VUecEQNgRTwO7VHrCqQRrbCvLI0UiwDvDfr3tmJI1kk8pVimDkmX59+ulu/bTRuY1ER84cyTPweO4400TKaBH6k1wEWZQI6SciXg6WXDo70Mll2omTgMUdSRfNYS8SMmNx7CzSZJqy+aB4HqbJIuaZw6YsEgO33Xjeeuz130Kr99x2HSeawBW0fgJvmkEXbvYgm3HhAD70UnBbPRdu4OkJJiyKwQ2YEEkGKWch3nfx2I4640wi556lEbuNuRyQfO/ZiUTG0wkLOD44Gl9cHJ8d+Menl6Pzw+H+qO/xbNZ7xgDwUFoHLkajgwu6vWDBHZvad8+G+5+GRyP6MkvuuLC++n18fOpfjj+NTstv/UkU87VH/MPjEyUlWeCxpqjD8R+nB6Nzc/R8NDwY/nYy8n/7yx+enPhn5+Oj8+FnZaEy3Q+S+ZyJsOmCvz/+/Hl4eqAPpvdRwKW/6tPF6PzP4/3Rhe1cHAluh2R/fHp4fOSfHJ+OtN4oq4k4vhxZj+nXq86zc89TiTiyDv45Or84HqsI3fGlL2ds99d3DUH+p9Ff/sXHIX5D5xAE3zDBxm4DBaWo3S7dGrSaDuI9d9VHFOjCxgAQ00ZQIYBQnguqhdVswQsJhFq4C0trOSnsVRAz3wHBot9J86qK1PMOC8OUS8kl1sSc3XH/IUnv/EkShzx1nAnPgtnmFjyqytjAmkVldKLT6u2E/NaoSnmWpwK6eCpgkkNrFyIqJoBZli1kv9N5swUzJiHI05guoFb9OWBewNMsmkQBy7jc00+9ibw4Ac9DuekSfgUvaap1W7su7O0pHSg7WOBp/bBxUJ3hkgW6tilYPxureTAjuT8D1K9g6BRGZD5HqcGMB3f4+2seIbU8O2i6P09SXiRdmvBMkhQEm3P0HCoQfB6fjwqQExL2IEwgkr6hMB6iAXTLLaJi/qRzgqM6lQF/kiZznwBolP1ILLXDVcI20TnFWlsFtynRKY855UzxWaGvgKhRp8jSEwpodci7FnWClggVwPTZtdfcl8mgKkRiWh5LXgmvIrGihnIQmQSttf+bZYgJQS0TTYHaMQPuPRJeGGGpXKTI9xNoj88ukWQuBq/ktWiv9c6cUHTwwW1hFETmJwvV9dwfC7JBiMpn01qF3T0VLjA+lbld9UxFCr0nUTylMJlDQRbDnM9vkUYR9AjqOctAhF9kIujvKMbmBmmCPUZfxWqZphzL7yu0XcnjidvP0py39wCxlKRTnulWYzIxje5V26l6UN9rPRYfNhG46F/VyFzY/dAJ+X1H5LECO8neen4uwuXqKx3MShGQzpckEp4SYV9G0A/wuNJfB61mLPVFwVoARweXn069nofcUkZJMR1SwuRFfYaQFCX90ElDTApaBqHlPFHSeAheBN4I2rLz9+ZqW3ha28Kvht5//Zs3W4OdN53r3qDTronG5DsW3rCcSNvr1wiDDXLYdFG6oz8pfjIWVl1UBfK5jKUeluy+CkI1n0YrBmxS8FL7BWUOjn489UKWsZ0lm8eK8FDLXI1c62v5heIpvSunuWZlUh9uGEpGbSszRQKNQUwPjxgkXSaV9xba8c+VPmGeWdwh2RLcbBah9iTEqpXUOxgEcS6pylhMA+dSkeA/EY6p5Luj4apRpOCqobpLUNX+MTQlF9i/2xgzfU4FDzBxkEzUx/2hdi9IRIbDMlU7Drl6wqXQA4W+78K1gqmLj14aSLYBG9//N0Wqrqygj2n1ae5TBFRQaUGhaiB0K4IZgfs3vNls9bZcYpcNKG5Dm4X31Pkk92meebq+olJrr6a8NlOC7VU5odfBSUOWolMMjGuVTMVfbn15+FbwV43FLPTh0ZQDw5/sIdH5kX1Anr5fF+KaNc1RMMkzAocVCHaPOthtFEfZslLJAMdChGAKD1E2gygrcSEUGMqEE1DClPAQFibVJBqFZneoYuDwuApNze/mXvVCUOwFiyyi9BkbqeGDfa8yYLVdbFGJmM5QX21U2zVDeDNfahJuFdlcRY0SoFiCJmSJJSr4Q1GmRaD0mE3p0narWJnhpaQmPFLTgOyiWQQvGadnaZJPZ32w1wIFw9VCUyYlOoeTKJWZ4hG3Urjqkkis2NaVWKCzFDUwt1dSQruaF6y+hmOAbpZtXc5IaRmZWELQLXcEi8KwYV5tYMNi3reu92/vpqSyBhYMWxFP3rM4QvqasZQFmAVZbgOaDlFCtR2slRUmxPoIuls+xYeqMvTd+tKgjdXZrYy9uSrN3el3/GuwjK7v9MjdC44mhvBxfHG5rf7vn43PLynKais7G15+3MZULNAXOne7BIlNg8ttZV9bK2/bZhHKF4Alf4e7SvIAOOVguss3DzhgVlPT7ofXvSb9qJYD5Xmormo8RQT1YIZEgN1ufbttTMJrp4mNtQN21THXT/Q03K0fYDXPKL4rHpEpj4Vqa2H/jvZnu/7Fyp6v41SIjzRISjHbNUY2I0EFJmrpDyrEBDcjGIXsUbZrJY0Thus0VibbFnflDVB9L1pdBdQGQNCg8OSTh2I5xI+rW6vjyBnex+8wh1m+cHG6r0BQw1Lrschy/63nJdhpY7Z8tpbcPw7/Y203jvNo7UX1zkwz+Cvp6v5eqaiouNZXyyW9XetCKEM1Kbdt6akPDY11StOuNfMXt66FmhRurkXK5wkuzSj8qq3XTZUwxA3t80qE2t2Lm+TGNrSN+GJft2Wj0KozkdEv7AIUjWIHqCaa66tQyCf8udqBwY0aZSyj8TmKjyNsQIJE93bf73TxX6//r3fdrpL4jBxgKyxAkiXz2Gl0azs4BungzaH77pcueNMSnRWnvODKmnwY+R9eulH0a2XM6tJcvP2zLWyqWH+JBsfSlwPjzi/aB5mFmNWaSdUaba0eKlY1C5sv2l40qnHwqR7Xbvc7huBFz1xEwQSHQdu8Vh3sfOcwoUiPyvLrP4emFtw1F3a4uCdAbeZzJu+g+/490WUFL7uWMHUf1kvYog1miQic0wyAzqUZ1N4tqu1VrzgcjI2qrOhv81YSyxqn3y9JngoWkxwvrwtxa1q4oP0VqUpg06ud28miOU8pWdXplNesWiX3irbp3DYseDpjC4kjQcBoOcBlaf3msNZgt/bqyXGyNOJy0HVykaFSa2EME5ph1betzU31Ad5Cb2tL8SDWDD1BQkZP33Xr01vWWBEn6n+YRyLPuAIjDvJIZQKXPY6eZOkyEtO+9XIHXc1y6a6fSqtjkcDBbc0UQS9gKCUxioeeo1ivtvl+f6ntu87Keybnf8dE2f8YGgAA

runcmd:
  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]
