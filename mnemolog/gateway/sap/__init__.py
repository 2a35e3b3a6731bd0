"""The routes used by the SAP SDK, under `/v1`."""
