"""Helpers for tests that bypass the store and speak SQL."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import asyncpg

SUCCESS = "00000"
DENIED = "42501"


async def try_statement(connection: Any, statement: str, *arguments: Any) -> str:
    """Execute a statement and return its SQLSTATE."""
    try:
        await connection.execute(statement, *arguments)
    except asyncpg.PostgresError as error:
        return str(error.sqlstate)
    return SUCCESS


@asynccontextmanager
async def rolled_back(connection: Any) -> AsyncIterator[None]:
    """Run a transaction that is always rolled back."""
    transaction = connection.transaction()
    await transaction.start()
    try:
        yield
    finally:
        await transaction.rollback()
