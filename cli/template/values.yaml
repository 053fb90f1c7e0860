# Values for AFDG's Helm chart. Add your registry to the names of both images.

# Catalog servers and extensions run AFDG's own image.
image:
  repository: afdg

# Region nodes run this project's image.
regionNode:
  image:
    repository: "{{name}}"
    tag: "0.1.0"

# The HTTP port, for the clients of the Python and TypeScript SDKs, browsers and webhooks.
extension:
  http:
    enabled: true

# The call that `helm test` makes.
test:
  call: ["{{package}}.Cart/test", Get]
