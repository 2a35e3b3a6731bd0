"""Memory spaces, their sessions and their events, as DataRobot's SDKs use them."""
