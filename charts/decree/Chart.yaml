apiVersion: v2
name: decree
description: The Decree operator. It provisions logs and injects sidecars that apply the same commands in the same order in every pod of a workload.
type: application
version: 0.8.0
appVersion: 0.8.0
# Decree needs native sidecars. Before 1.29, restartPolicy on an init container is dropped and agents hang at startup.
kubeVersion: ">=1.29.0-0"
