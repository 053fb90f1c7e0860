# Rules for `buf lint` in this folder. Each exception states its reason.
version: v2
lint:
  use: [STANDARD]
  except:
    # Services are named after their subject, such as bank.v1.Account, without the suffix "Service".
    - SERVICE_SUFFIX
  ignore:
    # An unmodified copy of Google's file, so that imports resolve without a registry.
    - google
  ignore_only:
    # Every agent's .proto file uses these options, such as `(afdg.key)`. A version in the package name would
    # appear in all of these files.
    PACKAGE_VERSION_SUFFIX:
      - afdg/options.proto
    # The values appear in agents' .proto files, as in `option (afdg.reentrant) = CALL_CHAIN;`.
    ENUM_VALUE_PREFIX:
      - afdg/options.proto
    # A subscription's default start is a value of its own: `from: BEGINNING`.
    ENUM_ZERO_VALUE_SUFFIX:
      - afdg/options.proto
    # Streams between servers carry frames, which are neither requests nor responses. Some streams use the
    # same frame type in both directions.
    RPC_REQUEST_STANDARD_NAME:
      - afdg/internal/v1
    RPC_RESPONSE_STANDARD_NAME:
      - afdg/internal/v1
      # `ScatterWhere` streams the responses of `Scatter`, so that clients handle both alike.
      - afdg/v1/grid.proto
    RPC_REQUEST_RESPONSE_UNIQUE:
      - afdg/v1/grid.proto
      - afdg/internal/v1/peer.proto
      # Extensions forward `ReadSnapshot` unchanged.
      - afdg/internal/v1/region.proto
      - afdg/admin/v1/backups.proto
      # Region nodes answer `ListHistory` and `GetActivity` with the public responses.
      - afdg/admin/v1/admin.proto
      # The same goes for `RetryMessage` and `ListLogLines`.
      - afdg/admin/v1/messages.proto
