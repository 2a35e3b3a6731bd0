"""Rank messages: `phases` scores them, `gates` admits them, and `kinds` orders them."""
