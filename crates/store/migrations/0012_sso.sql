-- Users who sign in at the identity provider. The refresh token is encrypted, and is in no document.

CREATE TABLE sso_accounts (
    user_id TEXT PRIMARY KEY REFERENCES users (id) ON DELETE CASCADE,
    issuer TEXT NOT NULL,
    subject TEXT NOT NULL,
    refresh_token TEXT,
    doc TEXT NOT NULL,
    UNIQUE (issuer, subject)
);
