import { Box, Card, Stack, Text } from '@mantine/core';
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import type { Operation } from '~/api/schema';
import { clusterQuery } from '~/features/clusters';
import { trackOperation } from '~/features/operations';
import { CopyField } from '~/shared/ui/CopyField';
import { ActError } from '~/shared/ui/ErrorCard';
import { PageLink } from '~/shared/ui/PageLink';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import classes from './AccessPage.module.css';

/** Only for engines with a second protocol, such as a management page. */
export function ExtraEndpointCard({ project, cluster }: { project: string; cluster: string }) {
  const { data: c } = useQuery(clusterQuery(project, cluster));
  const client = useQueryClient();
  const set = useMutation({
    mutationFn: (enabled: boolean) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/extra-endpoint', {
          params: { path: { id: cluster }, query: { project } },
          body: { enabled },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
  const extra = c?.endpoints.extra;
  if (!extra) return null;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Extra endpoint">
      <Stack gap="sm" align="flex-start">
        <h2 className={classes.title}>Extra endpoint</h2>
        <Text>
          A further port for the {extra.title}, with the same allow-list and TLS setting as the
          other endpoints.
        </Text>
        {extra.endpoint ? (
          <Box w="100%" maw={480}>
            <CopyField what={`the URL of the ${extra.title}`} value={extra.endpoint.url} />
            <PageLink url={extra.endpoint.url} title={extra.title} />
          </Box>
        ) : (
          <Sentence tone="idle">The endpoint is off.</Sentence>
        )}
        <ActError error={set.error} />
        <ActButton
          needs="admin"
          variant="default"
          loading={set.isPending}
          onClick={() => set.mutate(!extra.endpoint)}
        >
          {extra.endpoint ? 'Turn off' : 'Turn on'}
        </ActButton>
      </Stack>
    </Card>
  );
}
