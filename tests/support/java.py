"""Java options for short-lived brokers."""

from deploy.stack.kafka import JAVA_OPTIONS


def tune_java():
    """Let this process start its brokers without the optimising compiler, and without verifying Kafka's classes."""
    JAVA_OPTIONS.extend(
        ["-XX:TieredStopAtLevel=1", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]
    )
