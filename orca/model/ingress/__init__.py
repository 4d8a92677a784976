"""Traffic from outside: routes, domains, certificates, published ports and public addresses."""
