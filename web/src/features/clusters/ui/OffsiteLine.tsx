import { Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster } from '~/api/schema';
import { useStanding } from '~/shared/lib/role';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Message } from '~/shared/ui/Message';
import { ActButton, RoleGate } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { isOffsiteBehind, offsiteRemedy, offsiteTone, type OffsiteRemedy } from '../offsite';
import { offsiteStoragesQuery } from '../queries';
import { useDialog } from './dialogContext';

interface Props {
  project: string;
  cluster: Cluster;
  isBackingUp: boolean;
}

/** Shows the off-site restore point, which survives the loss of this machine, and the next step if something prevents one. */
export function OffsiteLine(props: Props) {
  const { project, cluster } = props;
  const { data: storages } = useQuery(offsiteStoragesQuery(project));
  const { offsite } = cluster;
  if (!offsite) return null;
  const remedy = storages && offsiteRemedy(cluster, storages);
  return (
    <Sentence tone={offsiteTone(cluster)} banner>
      <Stack gap={4} align="flex-start">
        <strong>
          {offsite.to ? (
            <>
              Off-site restore point: <Time at={offsite.to} />
            </>
          ) : (
            'No off-site restore point'
          )}
        </strong>
        <span>
          <Message text={offsite.sentence} />
          {offsite.to && isOffsiteBehind(cluster) ? ' Off-site uploads are behind.' : null}
        </span>
        {remedy ? <Remedy {...props} remedy={remedy} /> : null}
      </Stack>
    </Sentence>
  );
}

/** The button or the sentence for the next step. The default case is `wait`: only Mainstay's own backup is missing. */
function Remedy({ project, cluster, isBackingUp, remedy }: Props & { remedy: OffsiteRemedy }) {
  const open = useDialog();
  const { administrator } = useStanding();
  switch (remedy.what) {
    case 'add_storage':
      return (
        <RoleGate
          needs="owner"
          otherwise={<span>Ask an owner of the project to add off-site storage.</span>}
        >
          <LinkButton size="compact-sm" to={`/p/${project}/storages`} search={{ open: true }}>
            Add off-site storage
          </LinkButton>
        </RoleGate>
      );
    case 'back_up': {
      const blocked =
        cluster.status === 'creating'
          ? 'The cluster is being created.'
          : isBackingUp && 'A backup is running.';
      return (
        <ActButton
          needs="admin"
          variant="default"
          size="compact-sm"
          blocked={blocked}
          onClick={() => open({ what: 'use-storage', storage: remedy.storage })}
        >
          Back up off-site…
        </ActButton>
      );
    }
    case 'save_kit':
      return administrator ? (
        <LinkButton size="compact-sm" to={`/p/${project}/recovery`} search={{ kit: true }}>
          Save recovery kit
        </LinkButton>
      ) : (
        <span>Ask an administrator of Mainstay to save the recovery kit.</span>
      );
    case 'check_storage':
      return (
        <LinkButton size="compact-sm" to={`/p/${project}/storages`}>
          View backup storage
        </LinkButton>
      );
    default:
      return <span>Mainstay backs itself up within minutes.</span>;
  }
}
