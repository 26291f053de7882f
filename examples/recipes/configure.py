# python3 configure.py
import synod

for settings in synod.Client().follow("config/"):
    print("reloading with", settings, flush=True)
