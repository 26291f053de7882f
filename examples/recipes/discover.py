# python3 discover.py
import synod

for entry in synod.Client().list("services/web/"):  # or `follow`, to keep a load balancer up to date
    print(entry.key, entry.value, sep="\t")
