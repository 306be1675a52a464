apiVersion: v2
name: kiwi
description: A replicated server for the Redis protocol that keeps every acknowledged write
type: application
version: 0.14.0
appVersion: "0.14.0"
# The pods use the sleep action in their preStop hook.
kubeVersion: ">=1.30.0-0"
