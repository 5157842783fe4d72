apiVersion: v2
name: callboard
description: The servers of Callboard, with TLS and access control
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
