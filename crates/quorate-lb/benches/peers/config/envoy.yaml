# Health checks as short as those of the tuned HAProxy.
static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: PORT } }
      filter_chains:
        - filters:
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: api
                cluster: api
                max_connect_attempts: 3
  clusters:
    - name: api
      connect_timeout: 0.1s
      close_connections_on_host_health_failure: true
      common_lb_config: { update_merge_window: 0s }
      circuit_breakers: { thresholds: [{ max_connections: 10000, max_pending_requests: 10000 }] }
      transport_socket_matches:
        - name: checks
          match: { check: true }
          transport_socket:
            name: envoy.transport_sockets.tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
              common_tls_context: { alpn_protocols: [http/1.1] }
      health_checks:
        - timeout: 0.05s
          interval: 0.1s
          no_traffic_interval: 0.1s
          unhealthy_threshold: 2
          healthy_threshold: 2
          transport_socket_match_criteria: { check: true }
          http_health_check: { path: /readyz }
      load_assignment:
        cluster_name: api
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.10, port_value: 6443 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.11, port_value: 6443 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.12, port_value: 6443 } } }
