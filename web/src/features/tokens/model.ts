import { IconAlertTriangle, IconBan, IconCircleCheck, IconClock } from '@tabler/icons-react';
import type { CopyLimits, Token } from '~/api/schema';
import type { Look } from '~/shared/lib/statuses';
import { parse } from '~/shared/lib/time';

const WEEK = 7 * 86_400_000;

/** Returns the word, tone and icon of a token's status. */
export function tokenLook(
  t: Pick<Token, 'revoked_at' | 'expires_at' | 'suspended'>,
  now: number,
): Look {
  if (t.revoked_at) return { word: 'Revoked', tone: 'idle', icon: IconBan };
  if (t.suspended) return { word: 'Suspended', tone: 'warn', icon: IconAlertTriangle };
  const end = parse(t.expires_at);
  if (end === undefined) return { word: 'Valid', tone: 'good', icon: IconCircleCheck };
  if (end <= now) return { word: 'Expired', tone: 'idle', icon: IconClock };
  return end - now < WEEK
    ? { word: 'Expires soon', tone: 'warn', icon: IconAlertTriangle }
    : { word: 'Valid', tone: 'good', icon: IconCircleCheck };
}

/** Sorts tokens newest first, with the revoked and expired ones at the end. */
export function inOrder(tokens: readonly Token[], now: number): Token[] {
  const dead = (t: Token) => Number(['Revoked', 'Expired'].includes(tokenLook(t, now).word));
  return tokens.toSorted((a, b) => dead(a) - dead(b) || b.created_at.localeCompare(a.created_at));
}

export const roleSays: Record<string, string> = {
  viewer: 'read-only, no secrets',
  operator: 'backups, restores to new clusters, restarts',
  admin: 'everything on clusters, except deleting them',
  owner: 'members, deletion, keys',
};

export function accessText(t: Pick<Token, 'administrator' | 'role' | 'copies'>): string {
  if (t.copies) return `masked copies of ${t.copies.cluster}`;
  return t.administrator ? 'administrator' : t.role;
}

export function limitFaults({ cluster, script }: CopyLimits): {
  cluster?: string;
  script?: string;
} {
  return {
    ...(cluster ? {} : { cluster: 'Choose the cluster that the token can copy.' }),
    ...(script.trim()
      ? {}
      : { script: 'Enter the SQL that removes what the token must not read.' }),
  };
}
