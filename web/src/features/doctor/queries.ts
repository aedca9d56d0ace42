import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import type { AcceptFinding, ReopenFinding } from '~/api/schema';

/** The polling interval. Findings are not in the event stream, so they are polled, but rarely, because each request asks all hosts. */
const LOOK_AGAIN = 60_000;

export const doctorQuery = (project: string) =>
  queryOptions({
    queryKey: keys.part(project, 'doctor', project, 'report'),
    queryFn: () => readBody(api.GET('/api/v1/doctor', { params: { query: { project } } })),
    refetchInterval: LOOK_AGAIN,
    // A user who returns to this page may just have fixed a finding on another page.
    refetchOnMount: 'always',
  });

function useChanged(project: string) {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: keys.all(project, 'doctor') });
}

export function useAcceptFinding(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: (body: AcceptFinding) =>
      readBody(api.POST('/api/v1/doctor/accept', { params: { query: { project } }, body })),
    onSuccess,
  });
}

export function useReopenFinding(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: (body: ReopenFinding) =>
      readBody(api.POST('/api/v1/doctor/reopen', { params: { query: { project } }, body })),
    onSuccess,
  });
}
