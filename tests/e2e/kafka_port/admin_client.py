"""Operations of librdkafka's admin client."""

import warnings

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource


def describe(admin, kind, name):
    return result(admin.describe_configs([ConfigResource(kind, name)]))


def change_config(admin, topic, operation, name, value=None, **options):
    """Changes one property, and returns the error code or None."""
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType[operation])
    resource = ConfigResource("topic", topic, incremental_configs=[entry])
    return outcome(admin.incremental_alter_configs([resource], **options))


def replace_config(admin, topic, config, **options):
    """Replaces all properties with the older request, and returns the error code or None."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        return outcome(admin.alter_configs([ConfigResource("topic", topic, config)], **options))


def result(futures):
    """Returns the result of the only operation, which must succeed."""
    [future] = futures.values()
    return future.result()


def outcome(futures):
    """Returns the error code of the only operation, or None."""
    [future] = futures.values()
    return future.exception() and future.exception().args[0].code()
