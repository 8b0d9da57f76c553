"""A cached function. The arguments are URLs of nodes: `python users.py redis://localhost:6379/1`."""

import sys
from dataclasses import dataclass

import scatterhoard

users = scatterhoard.Cache(sys.argv[1:], "user", ttl=600, near_bytes=64 << 20)


@dataclass
class User:
    id: int
    name: str


@users.cached(tags=["users"])
def user(id: int) -> User | None:
    print(f"loading user {id}")
    return User(id, "Ada") if id == 17 else None


print(user(17))
print(user(id=17))
user.invalidate(17)
print(user(17))
users.invalidate_tag("users")
