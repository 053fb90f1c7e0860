# Values for AFDG's Helm chart. Add your registry to the names of both images.

# Catalog servers and extensions run the Dockerfile's stage `servers`.
image:
  repository: afdg

# Region nodes run this project's image.
regionNode:
  image:
    repository: "{{name}}"
    tag: "0.1.0"
  workers:
    files: [cart.ts]
    # Worker processes per node. Each can use one CPU, so raise regionNode.resources with this number.
    count: 1
    # Refuses an upgrade whose code would break callers or can't read the stored data.
    checkTypes: true

# The HTTP port, for the clients of the Python and TypeScript SDKs, browsers and webhooks.
extension:
  http:
    enabled: true

# The call that `helm test` makes.
test:
  call: ["{{package}}.Cart/test", Get]
