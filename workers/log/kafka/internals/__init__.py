"""Everything that depends on aiokafka's private members. `tests/unit/test_private_names.py` lists them."""
