"""Changes of the number of regions under stock gRPC and Kafka clients that don't retry.

No call may fail, all balances must be exact, and all records must arrive once and in order.
"""
