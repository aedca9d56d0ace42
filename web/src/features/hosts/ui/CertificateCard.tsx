import { Card, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { certificateTone } from '../certificate';
import { acmeQuery } from '../queries';
import classes from './Hosts.module.css';

/** The certificate of `mainstay up --acme`. Without that flag nothing is shown. */
export function CertificateCard({ project }: { project: string }) {
  const { data, error, refetch } = useQuery(acmeQuery(project));
  if (error)
    return (
      <ErrorCard
        error={error}
        things="the state of the public certificate"
        retry={() => void refetch()}
      />
    );
  if (!data?.certificate) return null;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Public certificate">
      <Stack gap="sm">
        <h2 className={classes.title}>Public certificate</h2>
        <Sentence tone={certificateTone(data.certificate)}>
          <Message text={data.certificate.sentence} />
        </Sentence>
      </Stack>
    </Card>
  );
}
