# Envoy configuration that balances gRPC calls over the nodes and HTTP over the gateways (docs/operating/load-balancers.md).
static_resources:
  listeners:
    - name: grpc
      address: {socket_address: {address: 10.0.0.10, port_value: 7001}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: grpc
                codec_type: HTTP2
                stream_idle_timeout: 0s # streams can be idle indefinitely
                http2_protocol_options: {max_concurrent_streams: 100000}
                http_filters: &router
                  - name: envoy.filters.http.router
                    typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
                route_config:
                  virtual_hosts:
                    - name: nodes
                      domains: ["*"]
                      routes:
                        - match: {prefix: /}
                          route:
                            cluster: nodes
                            timeout: 0s # clients set their own deadlines
                            # Retry only calls that reached no node. Clients decide on all other retries.
                            retry_policy: {retry_on: "connect-failure,refused-stream", num_retries: 2}
    - name: http
      address: {socket_address: {address: 10.0.0.10, port_value: 8080}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: http
                stream_idle_timeout: 0s
                upgrade_configs: [{upgrade_type: websocket}]
                http_filters: *router
                route_config:
                  virtual_hosts:
                    - name: gateways
                      domains: ["*"]
                      routes:
                        # Retry only idempotent requests: reads, puts, and sends (deduplicated by message ID).
                        - match: {path: /v1/messages}
                          route: &repeated
                            cluster: gateways
                            timeout: 0s
                            retry_policy:
                              retry_on: "5xx,reset"
                              num_retries: 3
                              host_selection_retry_max_attempts: 5
                              retry_host_predicate: # retry on a different gateway
                                - name: envoy.retry_host_predicates.previous_hosts
                                  typed_config:
                                    "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                        - match: {prefix: /, headers: [{name: ":method", string_match: {safe_regex: {regex: "GET|PUT|DELETE"}}}]}
                          route: *repeated
                        - match: {prefix: /}
                          route: {cluster: gateways, timeout: 0s, retry_policy: {retry_on: connect-failure, num_retries: 3}}
  clusters:
    - name: nodes
      connect_timeout: 1s
      lb_policy: LEAST_REQUEST
      # Each stream counts as a request for as long as it is open. The defaults are 1,024, and 3 retries.
      circuit_breakers: &limits
        thresholds: [{max_connections: 1000000, max_pending_requests: 1000000, max_requests: 1000000, max_retries: 1000000}]
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: {http2_protocol_options: {max_concurrent_streams: 1000}} # a node accepts 1,024 per connection
      health_checks:
        - {timeout: 5s, interval: 1s, no_traffic_interval: 1s, unhealthy_threshold: 1, healthy_threshold: 1, grpc_health_check: {}}
      load_assignment:
        cluster_name: nodes
        endpoints:
          - lb_endpoints:
              - {endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 7001}}}}
              - {endpoint: {address: {socket_address: {address: 10.0.0.2, port_value: 7001}}}}
              - {endpoint: {address: {socket_address: {address: 10.0.0.3, port_value: 7001}}}}
    - name: gateways
      connect_timeout: 1s
      lb_policy: ROUND_ROBIN # least-request would favor a gateway that has just failed
      circuit_breakers: *limits
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          # gRPC needs HTTP/2, and WebSockets HTTP/1.1.
          use_downstream_protocol_config: {http_protocol_options: {}, http2_protocol_options: {max_concurrent_streams: 1000}}
      health_checks:
        - timeout: 5s # a busy gateway is not a failed one
          interval: 1s
          no_traffic_interval: 1s
          unhealthy_threshold: 1
          healthy_threshold: 1
          http_health_check: {path: /readyz}
      load_assignment:
        cluster_name: gateways
        endpoints:
          - lb_endpoints:
              - {endpoint: {address: {socket_address: {address: 10.0.0.4, port_value: 8080}}}}
              - {endpoint: {address: {socket_address: {address: 10.0.0.5, port_value: 8080}}}}
