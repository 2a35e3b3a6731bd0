"""The routes used by the DataRobot SDK, under `/api/v2`."""
