import { useQuery } from '@tanstack/react-query';
import { projectQuery } from '~/features/projects';

/** Hosts are shared by all projects, and know them by ID. */
export const useProjectName = (id: string): string | undefined =>
  useQuery(projectQuery(id)).data?.name;
