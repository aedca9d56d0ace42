import { useState } from 'react';
import { Button, Checkbox, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster } from '~/api/schema';
import { isSharded } from '~/shared/lib/nodes';
import { CopyField } from '~/shared/ui/CopyField';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { LinkButton } from '~/shared/ui/LinkButton';
import { PageLink } from '~/shared/ui/PageLink';
import { RoleGate } from '~/shared/ui/RoleGate';
import { Secret, useSecret } from '~/shared/ui/Secret';
import { Sentence } from '~/shared/ui/Sentence';
import { ViewTabs } from '~/shared/ui/Tabs';
import { credentialsQuery, loginQuery } from '../queries';
import { describeAccess } from '../reach';
import { HIDDEN, snippets, type Kind } from '../snippets';
import { CaCertificateLink } from './CaCertificateLink';
import { useDialog } from './dialogContext';
import { Section } from './Section';
import classes from './Overview.module.css';
import { useEngine } from './useEngine';

/** Says who can connect to the cluster, with buttons to allow network access to a local endpoint or to edit the allow-list. */
function Reach({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const open = useDialog();
  const { local } = c.endpoints.read_write;
  const listed = c.allow_list.length;
  const { tone, text } = describeAccess(c);
  return (
    <div className={classes.reach}>
      <Sentence tone={tone}>{text}.</Sentence>
      <RoleGate needs="admin">
        <Group gap="sm">
          {local ? (
            <Button variant="default" size="compact-md" onClick={() => open({ what: 'network' })}>
              Allow network access…
            </Button>
          ) : null}
          {listed > 0 || !local ? (
            <LinkButton
              size="compact-md"
              to={`/p/${encodeURIComponent(project)}/clusters/${encodeURIComponent(c.name)}/access`}
            >
              {listed > 0 ? 'Edit allow-list' : 'Restrict access'}
            </LinkButton>
          ) : null}
        </Group>
      </RoleGate>
    </div>
  );
}

/**
 * Shows the endpoints of a cluster and connection snippets for clients. The snippets contain the password only while an admin has revealed
 * it.
 */
export function ConnectCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const [kind, setKind] = useState<Kind>('url');
  const secret = useSecret(credentialsQuery(project, c.name));
  const login = secret.data;
  const [wantsTls, setWantsTls] = useState<boolean>();
  const open = useDialog();
  const { read_write: rw, read_only: ro, nodes = [], extra } = c.endpoints;
  const engine = useEngine(project, c);
  const needsTls = Boolean(c.require_tls);
  // TLS is preselected for an endpoint that other machines can reach.
  const tls = needsTls || (wantsTls ?? !rw.local);
  const names = useQuery({ ...loginQuery(project, c.name), enabled: c.status !== 'deleting' });
  const shownLogin =
    login ?? (names.data && { ...names.data, password: HIDDEN, host: rw.host, port: rw.port });
  const allSnippets =
    engine && shownLogin
      ? snippets(engine, shownLogin, {
          sharded: isSharded(c),
          tls,
        })
      : [];
  const snippet = allSnippets.find((s) => s.kind === kind) ?? allSnippets[0];
  if (!rw.host) {
    return (
      <Section title="Connect" order={2}>
        <Sentence tone="idle">The cluster has no address yet.</Sentence>
      </Section>
    );
  }
  return (
    <Section title="Connect" order={2}>
      <Stack gap="sm">
        <Reach project={project} cluster={c} />
        {isSharded(c) ? (
          <Sentence tone="idle">
            Applications need a cluster client. A sharded cluster has no read-only endpoint.
          </Sentence>
        ) : null}
        <div>
          <div className={classes.endpoint}>
            <span>Read and write</span>
            <CopyField value={`${rw.host}:${rw.port}`} what="the read-write address" />
          </div>
          {ro ? (
            <div className={classes.endpoint}>
              <span>Read only</span>
              <CopyField value={`${ro.host}:${ro.port}`} what="the read-only address" />
            </div>
          ) : null}
          {extra?.endpoint ? (
            <div className={classes.endpoint}>
              <span>{extra.title.charAt(0).toUpperCase() + extra.title.slice(1)}</span>
              <div>
                <CopyField value={extra.endpoint.url} what={`the URL of the ${extra.title}`} />
                <PageLink url={extra.endpoint.url} title={extra.title} />
              </div>
            </div>
          ) : null}
          {nodes.length > 0 ? (
            <div className={classes.endpoint}>
              <span>Endpoints of the nodes</span>
              <div>
                <CopyField
                  value={nodes.map((n) => `${n.host}:${n.port}`).join('\n')}
                  what="the endpoints of the nodes"
                  multiline={nodes.length > 1}
                />
                <Text size="xs" c="dimmed">
                  Clients must also be able to reach these endpoints.
                </Text>
              </div>
            </div>
          ) : null}
        </div>
        {names.error && !shownLogin ? (
          <ErrorCard error={names.error} things="the login" retry={() => void names.refetch()} />
        ) : null}
        <ViewTabs<Kind>
          label="Connection method"
          views={allSnippets.map((s) => [s.kind, s.label] as const)}
          value={snippet?.kind ?? kind}
          onChange={setKind}
        />
        {snippet ? (
          <CopyField
            value={snippet.text}
            what={`${snippet.label} snippet`}
            multiline={snippet.text.includes('\n')}
          />
        ) : null}
        <Group gap="md" justify="space-between">
          <Checkbox
            label={needsTls ? 'Verified TLS (required by this cluster)' : 'Verified TLS'}
            checked={tls}
            disabled={needsTls}
            onChange={(event) => setWantsTls(event.currentTarget.checked)}
          />
          <CaCertificateLink />
        </Group>
        {tls && engine?.client_family === 'mysql' && (kind === 'url' || kind === 'env') ? (
          <Text size="xs" c="dimmed">
            The URL contains the CA certificate, as mysql2 and Knex read it. SQLAlchemy reads the
            file ca.pem. Other clients need their own options for TLS.
          </Text>
        ) : null}
        {login?.all_hosts_url ? (
          <div>
            <div className={classes.endpoint}>
              <span>All hosts</span>
              <CopyField value={login.all_hosts_url} what="the URL with all hosts" />
            </div>
            <Text size="xs" c="dimmed">
              For psql, psycopg and other clients that use libpq. They try one host after the other.
            </Text>
          </div>
        ) : login?.addresses?.length ? (
          <div className={classes.endpoint}>
            <span>On each host</span>
            <CopyField
              value={login.addresses.join('\n')}
              what="the address on each host"
              multiline
            />
          </div>
        ) : null}
        {login?.pooled_url ? (
          <div className={classes.endpoint}>
            <span>Pooled</span>
            <CopyField value={login.pooled_url} what="the pooled URL" />
          </div>
        ) : null}
        {snippet?.text.includes(HIDDEN) ? (
          <Text size="xs" c="dimmed">
            Password hidden.
          </Text>
        ) : null}
        <RoleGate needs="admin">
          <Group gap="sm" align="flex-start">
            <Secret what="password" value={login?.password} controls={secret} />
            <Button variant="default" onClick={() => open({ what: 'rotate' })}>
              Rotate…
            </Button>
          </Group>
        </RoleGate>
      </Stack>
    </Section>
  );
}
