# traefik.sh
#
# Traefik reads its routes from Synod's Redis port, and follows their changes. This recipe is for Traefik 3.7.
synod put traefik/http/services/web/loadbalancer/servers/0/url http://127.0.0.1:8001
synod put traefik/http/routers/web/service web
synod put traefik/http/routers/web/rule 'Host(`web.localhost`)'
exec traefik --entrypoints.web.address=127.0.0.1:8000 --providers.redis.endpoints=127.0.0.1:7201
