import { Button, Stack, Text, Title } from '@mantine/core';
import { Link, useRouter } from '@tanstack/react-router';
import { isProblem, Unreachable } from '~/api/problem';
import { useTitle } from '~/shared/lib/title';
import { Sentence } from '~/shared/ui/Sentence';

/** No page has this address. */
export function Missing() {
  useTitle('Not found');
  return (
    <Stack p="lg" align="flex-start" component="main">
      <Title>Page not found</Title>
      <Text>The link may be outdated or incomplete.</Text>
      <Button variant="default" renderRoot={(props) => <Link to="/" {...props} />}>
        All clusters
      </Button>
    </Stack>
  );
}

/** The page itself failed; the rest of Mainstay did not. */
export function PageError({ error }: { error: unknown }) {
  useTitle('Error');
  const router = useRouter();
  const problem = isProblem(error) ? error : undefined;
  return (
    <Stack p="lg" align="flex-start" component="main">
      <Title>Something went wrong on this page</Title>
      <Sentence tone={error instanceof Unreachable ? 'unknown' : 'bad'}>
        {error instanceof Error ? error.message : 'An error occurred on this page.'} {problem?.requestId ? `Request ${problem.requestId}` : ''}
      </Sentence>
      <Button variant="default" onClick={() => void router.invalidate()}>
        Try again
      </Button>
    </Stack>
  );
}
