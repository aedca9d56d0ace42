import { useEffect, useRef } from 'react';
import { Anchor, Stack } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import type { FinishSso } from '~/api/schema';
import { ActError } from '~/shared/ui/ErrorCard';
import { Waiting } from '~/shared/ui/Skeletons';
import { useFinishSignIn } from '../queries';

function callback(): FinishSso {
  const sent = new URLSearchParams(location.search);
  const error = [sent.get('error'), sent.get('error_description')].filter(Boolean).join(': ');
  return { state: sent.get('state') ?? '', code: sent.get('code'), error: error || null };
}

/** Hands the provider's answer to the server, which accepts it only once. */
export function FinishSignIn() {
  const { mutate, error } = useFinishSignIn();
  const sent = useRef(false);
  useEffect(() => {
    if (!sent.current) mutate(callback());
    sent.current = true;
  }, [mutate]);
  if (!error) return <Waiting />;
  return (
    <Stack gap="md">
      <ActError error={error} />
      <Anchor renderRoot={(props) => <Link to="/sign-in" {...props} />}>Back to the sign-in page</Anchor>
    </Stack>
  );
}
