apiVersion: v2
name: synod
description: A replicated key-value store on Multi-Paxos
type: application
version: 0.15.0
kubeVersion: ">=1.25.0-0"
