"""Stock gRPC stubs and hostile requests against `afdg dev`."""
