import type { ReactNode } from 'react';
import { Button, Divider, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { ActError, ErrorCard } from '~/shared/ui/ErrorCard';
import { offerQuery, useStartSignIn } from '../queries';

interface Props {
  /** The form for a password. It is hidden where single sign-on is required. */
  children: ReactNode;
  next?: string;
  /** The token of an invitation to accept. */
  invitation?: string;
}

/** Adds the identity provider's button below a form. */
export function WithSso({ children, next, invitation }: Props) {
  const { data: offer, error, refetch } = useQuery(offerQuery);
  const start = useStartSignIn();
  return (
    <Stack gap="md">
      {offer?.required ? null : children}
      {offer?.name && !offer.required ? <Divider label="or" /> : null}
      {offer?.name ? (
        <Button
          variant={offer.required ? undefined : 'default'}
          loading={start.isPending}
          onClick={() => start.mutate({ next, invitation })}
          fullWidth
        >
          {invitation ? 'Join' : 'Sign in'} with {offer.name}
        </Button>
      ) : null}
      <ActError error={start.error} />
      {error && !offer ? (
        <ErrorCard error={error} things="the ways to sign in" retry={() => void refetch()} />
      ) : null}
    </Stack>
  );
}

/**
 * The button for single sign-on after a session has ended. The sign-in opens in a new tab, so that the current page keeps its input.
 * The new tab tells this page when the user has signed in.
 */
export function SsoInNewTab() {
  const { data: offer } = useQuery(offerQuery);
  if (!offer?.name) return null;
  return (
    <Button component="a" href="/sign-in" target="_blank" variant="default" fullWidth>
      Sign in with {offer.name} in a new tab
    </Button>
  );
}
