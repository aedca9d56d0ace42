import { useEffect, useRef, useState } from 'react';
import { Anchor, Stack, Text } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import type { FinishSso } from '~/api/schema';
import { ActError } from '~/shared/ui/ErrorCard';
import { Waiting } from '~/shared/ui/Skeletons';
import { isTest, useFinishSignIn, useFinishTest } from '../queries';

function callback(): FinishSso {
  const sent = new URLSearchParams(location.search);
  const error = [sent.get('error'), sent.get('error_description')].filter(Boolean).join(': ');
  return { state: sent.get('state') ?? '', code: sent.get('code'), error: error || null };
}

/** Hands the provider's answer to the server, which accepts it only once. */
export function FinishSignIn() {
  const [body] = useState(callback);
  const signIn = useFinishSignIn();
  const test = useFinishTest();
  const send: (answer: FinishSso) => void = isTest(body) ? test.mutate : signIn.mutate;
  const error = test.error ?? signIn.error;
  const sent = useRef(false);
  useEffect(() => {
    if (!sent.current) send(body);
    sent.current = true;
  }, [send, body]);
  if (test.isSuccess)
    return (
      <Text>
        The test has ended, and its result is on the command line. You can close this page.
      </Text>
    );
  if (!error) return <Waiting />;
  return (
    <Stack gap="md">
      <ActError error={error} />
      <Anchor renderRoot={(props) => <Link to="/sign-in" {...props} />}>
        Back to the sign-in page
      </Anchor>
    </Stack>
  );
}
