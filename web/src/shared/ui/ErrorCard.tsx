import { Anchor, Button, Card, Group, Stack, Text } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import { isProblem, Unreachable } from '~/api/problem';
import { CheckAgain } from './CheckAgain';
import { CopyButton } from './CopyField';
import { useIsShownAtField } from './FieldError';
import { InstallButton } from './InstallButton';
import { ErrorMessage } from './Message';
import { Sentence } from './Sentence';

interface Props {
  error: unknown;
  /** What could not be loaded: "the clusters". */
  things: string;
  project?: string;
  retry?: () => void;
}

/** Takes the place of a part of a page that could not be loaded, and shows why. With `project`, a 404 gets a link to its clusters. */
export function ErrorCard({ error, things, project, retry }: Props) {
  const problem = isProblem(error) ? error : undefined;
  return (
    <Card withBorder role="alert">
      <Stack gap="sm">
        <Sentence tone={error instanceof Unreachable ? 'unknown' : 'bad'}>
          Could not load {things}.{' '}
          {error instanceof Error ? (
            <ErrorMessage error={error} />
          ) : (
            'An error occurred on this page.'
          )}
        </Sentence>
        {problem?.install ? <InstallButton offer={problem.install} /> : null}
        <Group gap="sm">
          {retry ? (
            <Button variant="default" onClick={retry}>
              Try again
            </Button>
          ) : null}
          {problem?.status === 404 && project ? (
            <Anchor
              renderRoot={(props) => (
                <Link to="/p/$project/clusters" params={{ project }} {...props} />
              )}
            >
              All clusters
            </Anchor>
          ) : null}
          {problem?.requestId ? (
            <Text size="xs" c="dimmed">
              Request <code>{problem.requestId}</code>{' '}
              <CopyButton value={problem.requestId} what="request ID" />
            </Text>
          ) : null}
        </Group>
      </Stack>
    </Card>
  );
}

/**
 * Shows why an action of a dialog or a form failed, or nothing without an error or if a field shows it. If an engine version is missing, it offers to install it.
 */
export function ActError({ error }: { error: unknown }) {
  const isShownAtField = useIsShownAtField(error);
  if (!error || isShownAtField) return null;
  const problem = isProblem(error) ? error : undefined;
  if (problem?.install) {
    return (
      <div role="alert">
        <Sentence tone="warn">This needs a version that is not installed yet.</Sentence>
        <InstallButton offer={problem.install} />
      </div>
    );
  }
  const stale =
    problem?.status === 412
      ? 'This item changed after you opened it. Review the current state and apply again. '
      : '';
  return (
    <>
      <div role="alert">
        <Sentence tone="bad" banner>
          {stale}
          {error instanceof Error ? (
            <ErrorMessage error={error} />
          ) : (
            'An error occurred on this page. No request was sent to Mainstay.'
          )}
          {problem?.requestId ? (
            <details>
              <summary>Details</summary>
              <code>
                {problem.code} · {problem.requestId}
              </code>
            </details>
          ) : null}
        </Sentence>
      </div>
      {problem?.field ? null : <CheckAgain error={error} />}
    </>
  );
}
