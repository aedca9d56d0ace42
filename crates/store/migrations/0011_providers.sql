-- Accounts at providers, and the machines that are rented there.

CREATE TABLE providers (
    id TEXT PRIMARY KEY,
    name TEXT NOT NULL UNIQUE,
    doc TEXT NOT NULL
);

CREATE TABLE machines (
    id TEXT PRIMARY KEY,
    provider TEXT NOT NULL REFERENCES providers (id),
    doc TEXT NOT NULL
);
