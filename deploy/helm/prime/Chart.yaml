apiVersion: v2
name: prime
description: Three agents of prime, a scheduler for data jobs
type: application
version: 0.31.0
appVersion: "0.31.0"
kubeVersion: ">=1.23.0-0"
