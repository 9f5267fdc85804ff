# What annotations can select, as NAME@file. Without them, Traefik has its defaults.
http:
  serversTransports:
    connect-timeout: {forwardingTimeouts: {dialTimeout: 1s}}
  middlewares:
    retry: {retry: {attempts: 3}}
