"""Java options for short-lived brokers."""

from deploy.stack.kafka import JAVA_OPTIONS


def tune_java():
    """Start brokers faster by disabling the optimising compiler and the verification of Kafka's classes."""
    JAVA_OPTIONS.extend(
        ["-XX:TieredStopAtLevel=1", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]
    )
