import { Button, Group, Stack, Text, Title } from '@mantine/core';
import { Link, useLocation, useRouter } from '@tanstack/react-router';
import { isProblem, Unreachable } from '~/api/problem';
import { useTitle } from '~/shared/lib/title';
import { Sentence } from '~/shared/ui/Sentence';

/** No page has this address. */
export function Missing() {
  useTitle('Not found');
  const { pathname } = useLocation();
  return (
    <Stack p="lg" align="flex-start">
      <Title>Page not found</Title>
      <Text>
        The dashboard has no page at <code>{pathname}</code>. The link may be outdated or
        incomplete.
      </Text>
      <Group gap="sm">
        <Button renderRoot={(props) => <Link to="/" {...props} />}>All clusters</Button>
        <Button variant="default" component="a" href="/docs">
          Open the manual
        </Button>
      </Group>
    </Stack>
  );
}

/** Outside the shell, nothing else is the main part of the page. */
export function MissingOutsideShell() {
  return (
    <main>
      <Missing />
    </main>
  );
}

/** The page itself failed; the rest of Mainstay did not. */
export function PageError({ error }: { error: unknown }) {
  useTitle('Error');
  const router = useRouter();
  const problem = isProblem(error) ? error : undefined;
  // A script that failed to load is not requested again. After an upgrade, the server has other ones.
  const needsReload = !problem && !(error instanceof Unreachable);
  return (
    <Stack p="lg" align="flex-start" component="main">
      <Title>Something went wrong on this page</Title>
      <Sentence tone={error instanceof Unreachable ? 'unknown' : 'bad'}>
        {error instanceof Error ? error.message : 'An error occurred on this page.'}{' '}
        {problem?.requestId ? `Request ${problem.requestId}` : ''}
      </Sentence>
      {needsReload ? (
        <Text>
          If Mainstay was upgraded while this page was open, a reload shows the new version.
        </Text>
      ) : null}
      <Button
        variant="default"
        onClick={() => (needsReload ? location.reload() : void router.invalidate())}
      >
        {needsReload ? 'Reload' : 'Try again'}
      </Button>
    </Stack>
  );
}
