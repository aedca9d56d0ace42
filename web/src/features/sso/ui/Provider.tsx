import { useState } from 'react';
import { Group, Text } from '@mantine/core';
import type { Sso } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { Facts } from '~/shared/ui/Facts';
import { ActButton } from '~/shared/ui/RoleGate';
import { useRemoveProvider, useRequire } from '../queries';
import { ProviderDialog } from './ProviderDialog';
import { Section } from './Section';

/** Shows the OpenID Connect provider, with buttons to edit it, remove it, and require single sign-on. */
export function Provider({ sso }: { sso: Sso }) {
  const { provider, required } = sso;
  const [dialog, setDialog] = useState<'edit' | 'require' | 'remove'>();
  const close = () => setDialog(undefined);
  return (
    <Section title="Identity provider">
      <Text>
        Mainstay needs a confidential OpenID Connect client at your provider, with this redirect
        URI:
      </Text>
      <CopyField value={sso.redirect_uri} what="the redirect URI" />
      {provider ? (
        <Facts
          facts={[
            ['Name', provider.name],
            ['Issuer', provider.issuer],
            ['Client ID', provider.client_id],
            ['Scopes', ['openid', ...provider.scopes].join(' ')],
            ['Groups claim', provider.groups_claim],
            ['Passwords', required ? 'Refused' : 'Accepted'],
          ]}
        />
      ) : null}
      {provider ? (
        <Text size="sm" c="dimmed">
          <code>mainstay sso test</code> shows the claims that arrive for a person, and the roles
          that follow.
        </Text>
      ) : null}
      <Group gap="sm">
        <ActButton variant={provider ? 'default' : undefined} onClick={() => setDialog('edit')}>
          {provider ? 'Edit provider' : 'Set up provider'}
        </ActButton>
        {provider ? (
          <>
            <ActButton variant="default" onClick={() => setDialog('require')}>
              {required ? 'Accept passwords' : 'Require single sign-on'}
            </ActButton>
            <ActButton variant="default" onClick={() => setDialog('remove')}>
              Remove provider
            </ActButton>
          </>
        ) : null}
      </Group>
      {dialog === 'edit' ? (
        <ProviderDialog provider={provider ?? undefined} onClose={close} />
      ) : null}
      {dialog === 'require' ? <RequireDialog required={!required} onClose={close} /> : null}
      {dialog === 'remove' && provider ? (
        <RemoveDialog name={provider.name} onClose={close} />
      ) : null}
    </Section>
  );
}

function RequireDialog(props: { required: boolean; onClose: () => void }) {
  // Keeps the first value: the settings reload before the dialog closes, and the dialog would then ask the opposite question.
  const [required] = useState(props.required);
  const act = useRequire();
  const action = required ? 'Require single sign-on' : 'Accept passwords';
  return (
    <ConfirmDialog
      opened
      onClose={props.onClose}
      title={action}
      action={action}
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(required, { onSuccess: props.onClose })}
    >
      <Text>
        {required
          ? 'Passwords will be refused, and users who are not linked to the provider will be signed out. API tokens and password reset links keep working.'
          : 'Users who are not linked to the provider can sign in with their password again.'}
      </Text>
    </ConfirmDialog>
  );
}

function RemoveDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const act = useRemoveProvider();
  // The reload unmounts this dialog, after which callbacks of `mutate` do not run, so the promise closes it. `act.error` shows a failure.
  const remove = () => void act.mutateAsync(name).then(onClose, () => undefined);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${name}`}
      action="Remove provider"
      typed={name}
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={remove}
    >
      <Text>
        The mappings will be deleted. Linked users will be signed out, and their API tokens will
        stop working. They cannot sign in until they get a password reset link.
      </Text>
    </ConfirmDialog>
  );
}
